// Package agentclient connects commands to the admin API, either of the local agent through its socket or of all agents
// in a cluster.
package agentclient

import (
	"context"
	"net/url"
	"sync/atomic"

	"github.com/fingerpost/fingerpost/internal/adminapi"
)

// Source is the client of the admin API that a command uses.
type Source struct {
	// Namespace is the namespace to show, or empty for all.
	Namespace string
	node      node // used if cluster is nil
	cluster   *cluster
	isPartial atomic.Bool
}

// ForNode returns a source that queries the agent at an admin socket for all namespaces.
func ForNode(socket string) *Source {
	return &Source{node: node{socket: socket}}
}

// Do implements [adminapi.Client].
func (s *Source) Do(ctx context.Context, e *adminapi.Endpoint, query url.Values) ([]byte, error) {
	if s.cluster == nil {
		return s.node.Do(ctx, e, query)
	}
	return s.cluster.Do(ctx, e, query)
}

// Close releases the source's connections.
func (s *Source) Close() {
	if s.cluster != nil {
		s.cluster.close()
	}
}

// IsCluster reports whether the source queries a cluster rather than the local agent.
func (s *Source) IsCluster() bool { return s.cluster != nil }

// IsPartial reports whether any response so far lacked a node. A verdict on such responses must say so.
func (s *Source) IsPartial() bool { return s.isPartial.Load() }

// onUnread sets the receiver of a cluster's warnings about nodes that could not be read.
func (s *Source) onUnread(warn func(string)) {
	s.cluster.warn = func(text string) {
		s.isPartial.Store(true)
		warn(text)
	}
}

// Description names the source for display.
func (s *Source) Description() string {
	if s.cluster == nil {
		return "the local agent"
	}
	if !s.cluster.mayExec && s.Namespace != "" { // served by the controller
		return "namespace " + s.Namespace + " of the cluster at " + s.cluster.api.Host()
	}
	return "the cluster at " + s.cluster.api.Host()
}

// SetQueryNamespace makes the source query a different namespace from the one that is shown.
func (s *Source) SetQueryNamespace(namespace string) {
	if s.cluster != nil && s.cluster.shown != "" && namespace != "" {
		s.cluster.shown = namespace
	}
}

// WithWarnings returns a client that passes warnings about agents that do not respond to warn, instead of printing them.
// If warn is nil, it drops them. Separate clients may be used concurrently.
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
		s.onUnread(func(text string) { kept = append(kept, text) })
	}
	return func() []string {
		last := kept
		kept = nil
		return last
	}
}
