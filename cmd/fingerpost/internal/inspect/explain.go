package inspect

import (
	"context"
	"fmt"
	"net/url"
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

func newExplain(env *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "explain",
		Short: "Explain how a call is routed, or why a pod does or does not receive calls",
		Example: `  # Trace the routing of a call
  fingerpost explain call -n shop --from deploy/web /shop.v1.Cart/Get

  # Find out why a pod receives no calls
  fingerpost explain pod -n shop cart-7d9c5-a`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(newExplainCall(env), newExplainPod(env), newExplainService(env), newExplainWorkload(env))
	return cmd
}

func newExplainPod(env *cli.Env) *cobra.Command {
	return newExplainObject(&cobra.Command{
		Short: "Explain why a pod does or does not receive calls",
		Example: `  fingerpost explain pod shop/cart-7d9c5-a
  fingerpost explain pod -n shop cart-7d9c5-a`,
	}, env, adminapi.ExplainPod, "NAMESPACE/NAME", isPod, func(f *agentclient.Flags) cobra.CompletionFunc {
		return agentclient.CompleteObjects(f, adminapi.Owners, func(o agent.OwnerView) []string { return o.Pods })
	})
}

func newExplainService(env *cli.Env) *cobra.Command {
	return newExplainObject(&cobra.Command{
		Short: "Explain which pods serve a gRPC service, and why",
		Long: `Explain which pods serve a gRPC service in each namespace, and why.

NAME is a gRPC service (pkg.Service). Given the NAMESPACE/NAME of a Kubernetes
Service, the command shows the gRPC services behind it.`,
		Example: `  # Explain a gRPC service
  fingerpost explain service shop.v1.Cart

  # Explain a Kubernetes Service
  fingerpost explain service -n shop svc/cart`,
	}, env, adminapi.ExplainService, "NAME", isService, func(f *agentclient.Flags) cobra.CompletionFunc {
		return completeServices(f, "", "")
	})
}

func newExplainWorkload(env *cli.Env) *cobra.Command {
	return newExplainObject(&cobra.Command{
		Short: "Explain what a workload's revisions serve and which pods receive calls",
		Long: `Explain which gRPC services each revision of a workload serves, and why its pods
do or do not receive calls.

NAME is a Deployment, StatefulSet, DaemonSet, Job or other pod controller. Use
KIND/NAME if the name is ambiguous. Deployments are identified by their
ReplicaSets.`,
		Example: `  fingerpost explain workload shop/cart
  fingerpost explain workload -n shop deploy/cart`,
	}, env, adminapi.ExplainWorkload, "NAMESPACE/NAME", isWorkload, func(f *agentclient.Flags) cobra.CompletionFunc {
		return agentclient.CompleteObjects(f, adminapi.Owners, func(o agent.OwnerView) []string {
			return []string{o.Namespace + "/" + agentclient.WithoutKind(o.Workload)}
		})
	})
}

// httpToken matches HTTP method and header names (RFC 9110, section 5.6.2).
var httpToken = regexp.MustCompile("^[A-Za-z0-9!#$%&'*+\\-.^_`|~]+$")

func isPod(arg string) bool {
	_, _, err := resources.ParseNodeID(arg)
	return err == nil
}

func isService(arg string) bool {
	return arg != "" && !strings.ContainsAny(arg, " ") && strings.Count(arg, "/") <= 1
}

var isWorkload = regexp.MustCompile("^[^/]+/[^/]+(/[^/]+)?$").MatchString

// explainCall holds the flags of "explain call".
type explainCall struct {
	flags                   agentclient.Flags
	output                  cli.Output
	from, authority, method string
	headers                 []string
}

func newExplainCall(env *cli.Env) *cobra.Command {
	c := explainCall{flags: agentclient.Flags{Env: env}}
	cmd := &cobra.Command{
		Use:   "call --from NAMESPACE/POD /PACKAGE.SERVICE/METHOD",
		Short: "Explain how a call is routed and what the caller receives",
		Long: `Explain how a pod's call is routed and what the caller receives. No call is made.

The result comes first. It starts with FAILING and a summary if at least
5 such calls, and 1% of them, failed in the last minute. It then gives the
gRPC status code that the configuration predicts and, for an error, the cause.
OK means that the call reaches a pod, which can still return an error. For plain
HTTP requests (with --http-method, or if an HTTPRoute matches a path that is not
a gRPC method), it gives the HTTP status.

The next step and any warnings, marked with "!", follow the result.

-o wide traces each step: the caller and how it was authenticated,
whether the call goes through the sidecar, the matching route and cluster,
whether the sidecar has acknowledged them, each endpoint with its observed
connections, why other pods are excluded, and the agent's recent decisions.

--authority is the address that the application dials; gRPC clients default to
port 443. The call goes through the sidecar if the connection is redirected or
if the application dials the sidecar's address. The default is the authority that
the sidecar last reported for such calls, or else 127.0.0.1, which routes by gRPC
service name only. With --authority, you can omit --from: the caller then has no
sidecar and is in the namespace given by -n, or in "default".

Only the agent on the caller's node knows the state of its sidecar. When you
query a cluster, the command selects that agent automatically.`,
		Example: `  # Explain a call from one pod
  fingerpost explain call --from shop/web-7d9c5-a /shop.v1.Cart/Get

  # Explain a call from a Deployment to a specific address
  fingerpost explain call -n shop --from deploy/web --authority cart:7070 /shop.v1.Cart/Get

  # Explain a plain HTTP request with a header
  fingerpost explain call --from shop/web-7d9c5-a --authority cart:8080 --http-method GET --header x-canary=yes /v1/carts/7`,
		Args:              cobra.ExactArgs(1),
		RunE:              c.run,
		ValidArgsFunction: completeServices(&c.flags, "/", "/"),
	}
	c.flags.AddNamespace(cmd)
	c.output.AddForList(cmd)
	cmd.Flags().StringVar(&c.from, "from", "",
		"`NAMESPACE/NAME` of the calling pod; with -n, a pod name or a workload such as deploy/web")
	cmd.Flags().StringVar(&c.authority, "authority", "",
		"address that the application dials, or its :authority; "+
			"127.0.0.1, localhost and [::1] route by gRPC service name only")
	cmd.Flags().StringVar(&c.method, "http-method", "", "HTTP `METHOD` of a non-gRPC request, such as GET")
	cmd.Flags().StringArrayVar(&c.headers, "header", nil,
		"request header as `NAME=VALUE`, for routes that match on headers; can be repeated")
	_ = cmd.RegisterFlagCompletionFunc("from", agentclient.CompleteObjects(&c.flags, adminapi.Proxies, func(p ads.Client) []string { return []string{p.ID} }))
	return cmd
}

func (c *explainCall) run(cmd *cobra.Command, args []string) error {
	if err := c.check(cmd, args[0]); err != nil {
		return err
	}
	src, err := c.flags.Open(cmd)
	if err != nil {
		return err
	}
	defer src.Close()
	from, err := podOf(cmd.Context(), src, c.from)
	if err != nil {
		return err
	}
	if from != "" && !isPod(from) {
		return cli.UsageError("invalid --from %q: must be the NAMESPACE/NAME of a pod", from)
	}
	if err := c.checkNamespaceOf(cmd.Context(), src, from); err != nil {
		return err
	}
	path := "/" + strings.TrimPrefix(args[0], "/") // the leading slash is optional
	authority, warning := authorityOf(c.authority, c.method != "")
	if warning != "" {
		fmt.Fprintf(cmd.ErrOrStderr(), "fingerpost: %s\n", cli.EscapeControls(warning))
	}
	query := url.Values{"from": {from}, "authority": {authority}, "path": {path}, "method": {c.method}, "header": c.headers}
	query.Set("existing", "true")
	if from == "" && src.Namespace != "" {
		query.Set("namespace", src.Namespace)
	}
	return printExplanation(cmd, src, &c.output, adminapi.ExplainCall, query)
}

// checkNamespaceOf returns an error if a kind was taken for the caller's namespace, because -n is missing or the kind
// is misspelled.
func (c *explainCall) checkNamespaceOf(ctx context.Context, src *agentclient.Source, pod string) error {
	namespace, _, _ := strings.Cut(pod, "/")
	if kind, _ := agentclient.CutKind(pod); namespace == src.Namespace || kind == "" && c.flags.Namespace == "" {
		return nil
	}
	if err := src.CheckNamespace(ctx, namespace); err != nil {
		return fmt.Errorf("--from must be NAMESPACE/POD, or with -n a workload such as deploy/web: %w", err)
	}
	return nil
}

// authorityOf extracts the authority from a URL or from a gRPC target such as dns:///cart:7070. It returns a warning if
// gRPC clients would reject the target.
func authorityOf(target string, isHTTP bool) (authority, warning string) {
	scheme, rest, ok := strings.Cut(target, "://")
	if !ok {
		return strings.TrimPrefix(target, "dns:"), ""
	}
	switch scheme {
	case "http", "https":
		authority, _, _ = strings.Cut(rest, "/")
		if !isHTTP {
			warning = fmt.Sprintf("grpc-go rejects URLs such as %s as targets; explaining a call to %s instead",
				target, authority)
		}
		return authority, warning
	}
	_, authority, _ = strings.Cut(rest, "/") // skip the DNS server
	return authority, ""
}

// podOf returns the NAMESPACE/NAME of a pod. For a workload such as deploy/web, it returns the first pod, preferring
// revisions and pods that are Ready.
func podOf(ctx context.Context, src *agentclient.Source, name string) (string, error) {
	kind, _ := agentclient.CutKind(name)
	if kind == "" || kind == "Pod" || src.Namespace == "" {
		return src.Qualify(name), nil
	}
	all, err := ownersList.queryRows(ctx, src, adminapi.WithUnready())
	if err != nil {
		return "", err
	}
	workloads := *ownersList
	workloads.noun = "workload" // for the error
	rows, err := workloads.selectRows(all, src.Namespace, []string{name})
	if err != nil {
		return "", err
	}
	for _, r := range rows {
		if len(r.Value.Pods) > 0 {
			return r.Value.Pods[0], nil
		}
	}
	return "", fmt.Errorf("%s in namespace %s has no pods", name, src.Namespace)
}

func (c *explainCall) check(cmd *cobra.Command, path string) error {
	if scheme, _, ok := strings.Cut(path, "://"); ok && httpToken.MatchString(scheme) {
		return cli.UsageError("invalid path %q: must be /PACKAGE.SERVICE/METHOD; pass the target to --authority", path)
	}
	if c.from == "" && !cmd.Flags().Changed("authority") {
		return cli.UsageError("--from is required: specify the NAMESPACE/NAME of the calling pod")
	}
	if c.method != "" && !httpToken.MatchString(c.method) {
		return cli.UsageError("invalid --http-method %q: must be an HTTP method such as GET", c.method)
	}
	for _, h := range c.headers {
		if name, _, ok := strings.Cut(h, "="); !ok || !httpToken.MatchString(name) {
			return cli.UsageError("invalid --header %q: must be NAME=VALUE", h)
		}
	}
	return c.output.Check()
}

// newExplainObject completes cmd, which has only its help text, as a command that explains one object.
func newExplainObject(
	cmd *cobra.Command, env *cli.Env, e *adminapi.Endpoint, argument string,
	isValid func(string) bool, complete func(*agentclient.Flags) cobra.CompletionFunc,
) *cobra.Command {
	f := agentclient.Flags{Env: env}
	var output cli.Output
	cmd.Use = e.Object + " " + argument
	cmd.Args = cobra.ExactArgs(1)
	cmd.ValidArgsFunction = complete(&f)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := output.Check(); err != nil {
			return err
		}
		src, err := f.Open(cmd)
		if err != nil {
			return err
		}
		defer src.Close()
		query := url.Values{"name": args}
		if e != adminapi.ExplainService {
			query.Set("name", src.Qualify(args[0]))
		} else if kind, name := agentclient.CutKind(args[0]); kind == "Service" && src.Namespace != "" {
			query.Set("name", src.Namespace+"/"+name)
		} else if f.Namespace != "" {
			query.Set("only", f.Namespace)
		}
		if name := query.Get("name"); !isValid(name) {
			return cli.UsageError("invalid %s %q: must be %s", e.Object, name, argument)
		}
		return printExplanation(cmd, src, &output, e, query)
	}
	f.AddNamespace(cmd)
	output.AddForList(cmd)
	return cmd
}
