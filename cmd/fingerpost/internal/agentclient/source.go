// Package agentclient asks agents for what commands show: the agent of this node, by its admin socket, or those of a whole
// cluster. The latter is what kubectl fingerpost does.
package agentclient

import (
	"context"
	"net/url"

	"github.com/fingerpost/fingerpost/internal/adminapi"
)

// Source is the client of the admin API that a command uses.
type Source struct {
	// Namespace is the one whose objects are shown; empty: all.
	Namespace string
	node      node // answers if cluster is nil
	cluster   *cluster
}

// OfNode returns the source that asks the agent with this admin socket about all namespaces.
func OfNode(socket string) *Source {
	return &Source{node: node{socket}}
}

// Do implements [adminapi.Client].
func (s *Source) Do(ctx context.Context, e *adminapi.Endpoint, query url.Values) ([]byte, error) {
	if s.cluster == nil {
		return s.node.Do(ctx, e, query)
	}
	return s.cluster.Do(ctx, e, query)
}

func (s *Source) Close() {
	if s.cluster != nil {
		s.cluster.close()
	}
}

// IsCluster reports whether the agents of a whole cluster answer.
func (s *Source) IsCluster() bool { return s.cluster != nil }

// Asked says who answers.
func (s *Source) Asked() string {
	if s.cluster == nil {
		return "the agent of this node"
	}
	if !s.cluster.mayExec && s.Namespace != "" { // the controller answers
		return "namespace " + s.Namespace + " of the cluster at " + s.cluster.api.Host()
	}
	return "the cluster at " + s.cluster.api.Host()
}

// SilentAgents returns the number of agents that did not answer.
func (s *Source) SilentAgents() int { return s.cluster.silent }

// AskAbout makes the source ask about another namespace than the one that is shown.
func (s *Source) AskAbout(namespace string) {
	if s.cluster != nil && s.cluster.shown != "" && namespace != "" {
		s.cluster.shown = namespace
	}
}

// WithWarnings returns a client that passes warnings about agents that do not respond to warn, instead of printing them.
// Separate clients may be used concurrently.
func (s *Source) WithWarnings(warn func(string)) adminapi.Client {
	if s.cluster == nil {
		return s.node
	}
	c := *s.cluster
	c.warn = warn
	return &c
}

// KeepWarnings makes the source collect warnings about agents that do not respond, instead of printing them. The
// function returns the warnings since its last call.
func (s *Source) KeepWarnings() func() []string {
	var kept []string
	if s.cluster != nil {
		s.cluster.warn = func(text string) { kept = append(kept, text) }
	}
	return func() []string {
		last := kept
		kept = nil
		return last
	}
}
