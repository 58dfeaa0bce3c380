package agentclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/controller/view"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/podexec"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/fleet"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
	"github.com/fingerpost/fingerpost/internal/suggest"
)

// cluster answers for all agents of a cluster. It runs commands in their pods if the user may do that, and
// else asks the controller.
type cluster struct {
	api       *kubeclient.Client
	agents    *podexec.Client
	say       func(string) // to the user
	warn      func(string) // of an agent that did not answer
	namespace string       // of the context
	shown     string       // the namespace that the user asks for; empty: all
	mayExec   bool
	silent    int // agents that did not answer
}

func (f *Flags) clientConfig() clientcmd.ClientConfig {
	rules := clientcmd.NewDefaultClientConfigLoadingRules()
	rules.ExplicitPath = f.kubeconfig
	return clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules, &clientcmd.ConfigOverrides{
		CurrentContext: f.context,
		AuthInfo:       clientcmdapi.AuthInfo{Impersonate: f.as, ImpersonateGroups: f.asGroups},
	})
}

// connect returns the cluster of the flags.
func (f *Flags) connect(cmd *cobra.Command) (*cluster, error) {
	kube.BridgeKlog(slog.New(slog.DiscardHandler)) // client-go would write lines of its own
	config, namespace, err := f.load()
	if err != nil {
		return nil, err
	}
	c := &cluster{namespace: namespace}
	c.say = func(text string) { fmt.Fprintf(cmd.ErrOrStderr(), "fingerpost: %s\n", cli.OneLine(errors.New(text))) }
	c.warn = func(text string) {
		c.silent++
		c.say(text)
	}
	if c.api, err = kubeclient.New(config); err != nil {
		return nil, err
	}
	ctx := cmd.Context()
	if c.agents, err = podexec.New(config, cmp.Or(f.agentsNamespace, podexec.FindNamespace(ctx, c.api))); err != nil {
		return nil, err
	}
	c.mayExec, err = mayExec(ctx, c.api, c.agents.Namespace())
	if err != nil {
		return nil, fmt.Errorf("ask the API server at %s: %w", c.api.Host(), err)
	}
	return c, nil
}

// load returns how to reach the cluster, and the namespace of the context.
func (f *Flags) load() (*rest.Config, string, error) {
	loader := f.clientConfig()
	raw, err := loader.RawConfig()
	if err != nil {
		return nil, "", fmt.Errorf("kubeconfig: %w", err)
	}
	if f.context != "" && raw.Contexts[f.context] == nil {
		return nil, "", cli.UsageError("--context: the kubeconfig has no context %q%s", f.context, suggest.DidYouMean(f.context, contexts(&raw)))
	}
	config, err := loader.ClientConfig()
	if clientcmd.IsEmptyConfig(err) {
		return nil, "", errors.New("no cluster is configured: give --kubeconfig or KUBECONFIG; --admin-socket asks the agent of this node")
	}
	if err != nil {
		return nil, "", fmt.Errorf("kubeconfig: %w", err)
	}
	namespace, _, err := loader.Namespace()
	return config, namespace, err
}

func contexts(config *clientcmdapi.Config) []string {
	var names []string
	for name := range config.Contexts {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// mayExec reports whether the user may run commands in the pods of a namespace.
func mayExec(ctx context.Context, api *kubeclient.Client, namespace string) (bool, error) {
	type attributes struct {
		Namespace   string `json:"namespace"`
		Verb        string `json:"verb"`
		Resource    string `json:"resource"`
		Subresource string `json:"subresource"`
	}
	var review struct {
		APIVersion string `json:"apiVersion"`
		Kind       string `json:"kind"`
		Spec       struct {
			ResourceAttributes attributes `json:"resourceAttributes"`
		} `json:"spec"`
		Status struct {
			Allowed bool `json:"allowed"`
		} `json:"status"`
	}
	review.APIVersion, review.Kind = "authorization.k8s.io/v1", "SelfSubjectAccessReview"
	review.Spec.ResourceAttributes = attributes{namespace, "create", "pods", "exec"}
	err := api.Send(ctx, http.MethodPost, "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", nil, review, &review)
	return review.Status.Allowed, err
}

// WarnOfFailing names the pods of agents and controllers that do not start, on some nodes or on all, and returns them.
// During an upgrade an older agent may answer for the same node. Users without the right to see these pods are told
// nothing.
func (s *Source) WarnOfFailing(ctx context.Context, nodes []string) []fleet.Failing {
	c := s.cluster
	failing, err := fleet.FindFailing(ctx, c.api, c.agents.Namespace())
	if err != nil {
		return nil
	}
	failing = slices.DeleteFunc(failing, func(f fleet.Failing) bool { return len(nodes) > 0 && !slices.Contains(nodes, f.Node) })
	for _, f := range failing {
		c.say(f.String())
	}
	return failing
}

// Do implements [adminapi.Client].
func (c *cluster) Do(ctx context.Context, e *adminapi.Endpoint, query url.Values) ([]byte, error) {
	if e == adminapi.Recollect {
		return c.recollect(ctx, query)
	}
	if c.mayExec {
		view := &fleet.View{Client: c.agents, Warn: c.warn}
		body, err := view.Do(ctx, e, query)
		if err == nil && e == adminapi.Nodes {
			return c.addKubernetesNodes(ctx, body)
		}
		if !errors.Is(err, podexec.ErrForbidden) {
			return body, err
		}
	}
	// The controller answers for one namespace: that of the pod or workload in question, if there is one.
	query = maps.Clone(query)
	query.Del("only")
	if namespace, _, ok := strings.Cut(cmp.Or(query.Get("name"), query.Get("from")), "/"); ok && c.shown != "" {
		c.shown = namespace
	}
	controller := view.Client{API: c.api, Namespace: c.shown}
	return controller.Do(ctx, e, query)
}

func (c *cluster) close() {
	c.api.Close()
	c.agents.Close()
}

func (f *Flags) completeContexts(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	config, err := f.clientConfig().RawConfig()
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return contexts(&config), cobra.ShellCompDirectiveNoFileComp
}
