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
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/traffic"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

func init() { register(newExplain) }

func newExplain(env *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "explain",
		Short: "Say where a call goes, and why a pod, a service or a workload is, or is not, served",
		Args:  cobra.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(
		newExplainCall(env),
		newExplainObject(env, adminapi.ExplainPod, "NAMESPACE/NAME", "Say why a pod is, or is not, served", "", isPod,
			func(f *agentclient.Flags) cobra.CompletionFunc {
				return agentclient.CompleteObjects(f, adminapi.Owners, func(o agent.OwnerView) []string { return o.Pods })
			}),
		newExplainObject(env, adminapi.ExplainService, "NAME", "Say why a gRPC service is, or is not, served, in every namespace", `
NAME is pkg.Service. NAMESPACE/NAME of a Service of Kubernetes shows the gRPC services behind it.`, isService,
			func(f *agentclient.Flags) cobra.CompletionFunc { return completeServices(f, "", "") }),
		newExplainObject(env, adminapi.ExplainWorkload, "NAMESPACE/NAME", "Say what the revisions of a workload serve, and why its pods are, or are not, served", `
NAME is that of the Deployment, StatefulSet, DaemonSet, Job or other object that controls
the pods, or KIND/NAME if several kinds have it. A Deployment is known by its ReplicaSets.`, isWorkload,
			func(f *agentclient.Flags) cobra.CompletionFunc {
				return agentclient.CompleteObjects(f, adminapi.Owners, func(o agent.OwnerView) []string {
					return []string{o.Namespace + "/" + agentclient.WithoutKind(o.Workload)}
				})
			}),
	)
	return cmd
}

// httpToken matches names of HTTP methods and headers (RFC 9110, section 5.6.2).
var httpToken = regexp.MustCompile("^[A-Za-z0-9!#$%&'*+\\-.^_`|~]+$")

func isPod(arg string) bool {
	_, _, err := resources.ParseNodeID(arg)
	return err == nil
}

func isService(arg string) bool {
	return arg != "" && !strings.ContainsAny(arg, " ") && strings.Count(arg, "/") <= 1
}

var isWorkload = regexp.MustCompile("^[^/]+/[^/]+(/[^/]+)?$").MatchString

// explainCall is the command explain call.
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
		Short: "Say where a call goes, what it gets and why, to the last step",
		Long: `Say where a call of a pod goes, what the caller gets, and why. Nothing is called.

The first line has the gRPC code that the caller gets, or the HTTP status if the call
is not gRPC: with --method, or if HTTPRoutes take a path that is not
/PACKAGE.SERVICE/METHOD. OK means that the call reaches a pod, which may answer
otherwise. Any other code is followed by the cause.

The lines below it are the steps: who calls, and how that is known; whether the call
passes the pod's sidecar; which route and cluster take it; whether the sidecar has
acknowledged them; each endpoint, and what was observed of connections to it; why each
other pod gets no call; and the agent's last decisions about all this.

--authority is what the application dials. The call passes the sidecar if the
connection is redirected, or if the application dials the sidecar's own address.
If it has no port, a gRPC client dials port 443. Without --authority it is what the pod
dialled last for such calls, as its sidecar reports, else 127.0.0.1, which names nothing
but the gRPC service. Without --from the call has no
sidecar, and its caller is in the namespace of -n, else in default.

Only the agent of the calling pod's node knows the pod's sidecar. kubectl fingerpost
asks that one; the agent of another node says how to ask it.`,
		Example: `  fingerpost explain call --from shop/web-7d9c5-a /shop.v1.Cart/Get
  fingerpost explain call --from shop/web-7d9c5-a --authority cart:7070 /shop.v1.Cart/Get
  fingerpost explain call --from shop/web-7d9c5-a --authority cart.shop:8080 --method GET --header x-canary=yes /v1/carts/7`,
		Args:              cobra.ExactArgs(1),
		RunE:              c.run,
		ValidArgsFunction: completeServices(&c.flags, "/", "/"),
	}
	c.flags.AddNamespace(cmd)
	c.output.Add(cmd)
	cmd.Flags().StringVar(&c.from, "from", "", "`NAMESPACE/NAME` of the pod that calls, or with -n its name or that of its workload, such as deploy/web")
	cmd.Flags().StringVar(&c.authority, "authority", "", "what the application dials or sets as the authority; 127.0.0.1, localhost and [::1] name nothing but the gRPC service")
	cmd.Flags().StringVar(&c.method, "method", "", "HTTP `METHOD` of a call that is not gRPC, as GET")
	cmd.Flags().StringArrayVar(&c.headers, "header", nil, "`NAME=VALUE` of a header of the call, for routes that match it; may be repeated")
	_ = cmd.RegisterFlagCompletionFunc("from", agentclient.CompleteObjects(&c.flags, adminapi.Proxies, func(p ads.Client) []string { return []string{p.ID} }))
	return cmd
}

func (c *explainCall) run(cmd *cobra.Command, args []string) error {
	if err := c.check(cmd); err != nil {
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
		return cli.UsageError("--from %q is not NAMESPACE/NAME of a pod", from)
	}
	path := "/" + strings.TrimPrefix(args[0], "/") // people leave the slash out
	authority, warning := authorityOf(c.authority, c.method != "")
	if warning != "" {
		fmt.Fprintf(cmd.ErrOrStderr(), "fingerpost: %s\n", cli.EscapeControls(warning))
	}
	query := url.Values{"from": {from}, "authority": {authority}, "path": {path}, "method": {c.method}, "header": c.headers}
	if from == "" && src.Namespace != "" {
		query.Set("namespace", src.Namespace)
	}
	return printExplanation(cmd, src, &c.output, adminapi.ExplainCall, query)
}

// authorityOf returns the authority of a call to a gRPC target, such as dns:///cart:7070, or to a URL. The warning
// says what is wrong with the target.
func authorityOf(target string, isHTTP bool) (authority, warning string) {
	scheme, rest, ok := strings.Cut(target, "://")
	if !ok {
		return strings.TrimPrefix(target, "dns:"), ""
	}
	switch scheme {
	case "http", "https":
		authority, _, _ = strings.Cut(rest, "/")
		if !isHTTP {
			warning = fmt.Sprintf("grpc-go takes no URL as its target, and refuses %s; this is about a client that dials %s", target, authority)
		}
		return authority, warning
	}
	_, authority, _ = strings.Cut(rest, "/") // before it is the DNS server to ask
	return authority, ""
}

// podOf returns NAMESPACE/NAME of a pod. For a workload, such as deploy/web, it is that of its first pod.
func podOf(ctx context.Context, src *agentclient.Source, name string) (string, error) {
	kind, _ := agentclient.CutKind(name)
	if kind == "" || kind == "Pod" || src.Namespace == "" {
		return src.Qualify(name), nil
	}
	all, err := ownersList.getRows(ctx, src, "")
	if err != nil {
		return "", err
	}
	rows, err := ownersList.selectRows(all, src.Namespace, []string{name})
	if err != nil {
		return "", err
	}
	for _, r := range rows {
		if len(r.Value.Pods) > 0 {
			return r.Value.Pods[0], nil
		}
	}
	return "", fmt.Errorf("%s in namespace %s has no pod", name, src.Namespace)
}

func (c *explainCall) check(cmd *cobra.Command) error {
	if c.from == "" && !cmd.Flags().Changed("authority") {
		return cli.UsageError("--from is needed: NAMESPACE/NAME of the pod that calls")
	}
	if c.method != "" && !httpToken.MatchString(c.method) {
		return cli.UsageError("--method %q is not an HTTP method", c.method)
	}
	for _, h := range c.headers {
		if name, _, ok := strings.Cut(h, "="); !ok || !httpToken.MatchString(name) {
			return cli.UsageError("--header %q is not NAME=VALUE", h)
		}
	}
	return c.output.Check()
}

// newExplainObject returns the command that explains one object.
func newExplainObject(
	env *cli.Env, e *adminapi.Endpoint, argument, short, long string,
	isValid func(string) bool, complete func(*agentclient.Flags) cobra.CompletionFunc,
) *cobra.Command {
	f := agentclient.Flags{Env: env}
	var output cli.Output
	cmd := &cobra.Command{
		Use:   e.Object + " " + argument,
		Short: short,
		Long:  strings.TrimSuffix(short+".\n"+long, "\n"),
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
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
				return cli.UsageError("%q is not %s of a %s", name, argument, e.Object)
			}
			return printExplanation(cmd, src, &output, e, query)
		},
		ValidArgsFunction: complete(&f),
	}
	f.AddNamespace(cmd)
	output.Add(cmd)
	return cmd
}

func printExplanation(
	cmd *cobra.Command, src *agentclient.Source, output *cli.Output, e *adminapi.Endpoint, query url.Values,
) error {
	response, err := adminapi.Get[adminapi.Raw[agent.Explanation]](cmd.Context(), src, e, query)
	if err != nil {
		return err
	}
	if e != adminapi.ExplainCall {
		traffic.AddReports(cmd.Context(), src, e.Object, query, &response.Value)
		if response.JSON, err = adminapi.Override(response.JSON, response.Value); err != nil {
			return err
		}
	}
	_, err = cli.Present(cmd.OutOrStdout(), output, response.JSON, func(w *cli.Table, e agent.Explanation) {
		w.Row(e.Verdict)
		for _, f := range e.Facts {
			w.Row("  "+f.What, f.Says)
		}
	})
	return err
}
