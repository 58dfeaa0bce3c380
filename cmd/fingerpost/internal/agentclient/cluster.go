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

	"github.com/spf13/cobra"
	authorizationv1 "k8s.io/api/authorization/v1"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/controller/view"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/podexec"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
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

// connect returns the cluster of the flags.
func (f *Flags) connect(cmd *cobra.Command) (*cluster, error) {
	config, namespace, err := f.Env.QueryConfig()
	if errors.Is(err, kubeclient.ErrNoCluster) {
		return nil, fmt.Errorf("%w: give --kubeconfig or KUBECONFIG; --admin-socket asks the agent of this node", err)
	}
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
	c.mayExec, err = c.api.CanI(ctx, authorizationv1.ResourceAttributes{
		Namespace: c.agents.Namespace(), Verb: "create", Resource: "pods", Subresource: "exec",
	})
	if err != nil {
		return nil, fmt.Errorf("ask the API server at %s: %w", c.api.Host(), err)
	}
	return c, nil
}

// WarnOfFailing names the pods of agents and controllers that do not start, on some nodes or on all, and returns them.
// During an upgrade an older agent may answer for the same node. Users without the right to see these pods are told
// nothing.
func (s *Source) WarnOfFailing(ctx context.Context, nodes []string) []agents.Failing {
	c := s.cluster
	failing, err := agents.FindFailing(ctx, c.api, c.agents.Namespace())
	if err != nil {
		return nil
	}
	failing = slices.DeleteFunc(failing, func(f agents.Failing) bool { return len(nodes) > 0 && !slices.Contains(nodes, f.Node) })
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
		view := &agents.View{Client: c.agents, Warn: c.warn}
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
