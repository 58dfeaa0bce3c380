package agentclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	authorizationv1 "k8s.io/api/authorization/v1"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/controller/view"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/podexec"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

// cluster queries all agents of a cluster. It execs into their pods if the user is allowed to, and otherwise goes
// through the controller.
type cluster struct {
	api       *kubeclient.Client
	agents    *podexec.Client
	print     func(string) // prints a message to standard error
	warn      func(string) // reports a node that could not be read; may be nil
	namespace string       // default namespace of the kubeconfig context
	shown     string       // namespace to query; empty for all
	mayExec   bool
	timeout   time.Duration // as in [agents.View]
}

// connect returns a client for the cluster that the flags select.
func (f *Flags) connect(cmd *cobra.Command) (*cluster, error) {
	config, namespace, err := f.Env.QueryConfig()
	if errors.Is(err, kubeclient.ErrNoCluster) {
		return nil, fmt.Errorf("%w: set --kubeconfig or KUBECONFIG, or use --admin-socket to query the local agent", err)
	}
	if err != nil {
		return nil, err
	}
	c := &cluster{namespace: namespace, timeout: f.timeout}
	c.print = func(text string) { fmt.Fprintf(cmd.ErrOrStderr(), "fingerpost: %s\n", cli.OneLine(errors.New(text))) }
	if c.api, err = kubeclient.New(config); err != nil {
		return nil, err
	}
	ctx := cmd.Context()
	if c.agents, err = podexec.New(config, cmp.Or(f.agentsNamespace, podexec.FindNamespace(ctx, c.api))); err != nil {
		return nil, err
	}
	c.mayExec, err = c.api.CanI(ctx, authorizationv1.ResourceAttributes{
		Namespace: c.agents.Namespace(), Verb: "create", Resource: "pods", Subresource: "exec",
	})
	if err != nil {
		return nil, fmt.Errorf("failed to query the API server at %s: %w", c.api.Host(), err)
	}
	return c, nil
}

// FailingPods returns the agent and controller pods that fail to start on the given nodes, or on all nodes
// if none are given. During an upgrade, the previous agent may still respond for such a node. It returns nothing if the
// user cannot list these pods.
func (s *Source) FailingPods(ctx context.Context, nodes []string) []agents.Failing {
	c := s.cluster
	failing, err := agents.FindFailing(ctx, c.api, c.agents.Namespace())
	if err != nil {
		return nil
	}
	return slices.DeleteFunc(failing, func(f agents.Failing) bool { return len(nodes) > 0 && !slices.Contains(nodes, f.Node) })
}

// Do implements [adminapi.Client].
func (c *cluster) Do(ctx context.Context, e *adminapi.Endpoint, query url.Values) ([]byte, error) {
	if e == adminapi.Recollect {
		return c.recollect(ctx, query)
	}
	if c.mayExec {
		view := &agents.View{Client: c.agents, Warn: c.warn, Timeout: c.timeout}
		body, err := view.Do(ctx, e, query)
		if err == nil && e == adminapi.Nodes {
			return c.addKubernetesNodes(ctx, body)
		}
		if !errors.Is(err, podexec.ErrForbidden) {
			return body, err
		}
	}
	// The controller serves one namespace per request. If the query names a pod or workload, use its namespace.
	query = maps.Clone(query)
	query.Del("only")
	if namespace, _, ok := strings.Cut(cmp.Or(query.Get("name"), query.Get("from")), "/"); ok && c.shown != "" {
		c.shown = namespace
	}
	controller := view.Client{API: c.api, Namespace: c.shown, Warn: c.warn, Timeout: c.timeout}
	return controller.Do(ctx, e, query)
}

func (c *cluster) close() {
	c.api.Close()
	c.agents.Close()
}
