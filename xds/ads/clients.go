package ads

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/fingerpost/fingerpost/xds"
)

// Client describes one stream. It is the JSON output format of "fingerpost proxies".
type Client struct {
	// ID is node.id as the client sent it.
	ID string `json:"id"`
	// Pod is the client's pod as "namespace/name", or empty if unknown.
	Pod       string    `json:"pod"`
	Connected time.Time `json:"connected"`
	Delta     bool      `json:"delta"`
	// Clusters is "all" or "on-demand".
	Clusters string   `json:"clusters"`
	Identity Identity `json:"identity"`
	// Upstreams are the clusters that were preloaded for an on-demand client.
	Upstreams []InitialCluster `json:"upstreams,omitempty"`
	// State is set if the client has not read or acknowledged a response within [Options.Grace].
	State string `json:"state,omitempty"`
	// Warnings are copied from the client's [View].
	Warnings []string `json:"warnings,omitempty"`
	// KeptListeners names the listeners that the client keeps from another agent, although they differ, sorted.
	KeptListeners []string `json:"-"`
	// MissingModule is why a sidecar lacks the module, or nil.
	MissingModule error `json:"-"`
	// Node holds the node fields that the server retains. It must not be modified.
	Node *corev3.Node `json:"-"`
	// Types holds the status of each type that the client has requested, keyed by short name.
	Types map[string]TypeStatus `json:"types"`
}

// TypeStatus is a client's state for one resource type. For delta clients, versions are system versions.
type TypeStatus struct {
	Sent string `json:"sent"` // version of the last response, if any
	// Acked is the last accepted version, if any. It may come from an earlier stream.
	Acked string `json:"acked"`
	// Nack is the last rejection. It is cleared once the client accepts the rejected resources.
	Nack *Nack `json:"nack"`
	// Withheld lists up to 64 resources, sorted by name, whose rejected version is not resent to this client. Suspects
	// counts the other resources of rejected responses, which will be retried.
	Withheld []Withheld `json:"withheld,omitempty"`
	Suspects int        `json:"suspects,omitempty"`
}

// Withheld is a resource that a client rejected.
type Withheld struct {
	Name    string    `json:"name"`
	Version string    `json:"version"` // the rejected version
	Error   string    `json:"error"`
	At      time.Time `json:"at"`
}

// maxListedWithheld is the maximum length of [TypeStatus.Withheld].
const maxListedWithheld = 64

// Nack is a rejected response.
type Nack struct {
	Version string    `json:"version"`
	Error   string    `json:"error"`
	At      time.Time `json:"at"`
}

// Clients lists the streams that have sent a request, ordered by id and connection time.
func (s *Server) Clients() []Client {
	clients := []Client{}
	s.mu.RLock()
	for st := range s.streams {
		if c, ok := st.describeClient(); ok {
			clients = append(clients, c)
		}
	}
	s.mu.RUnlock()
	if s.opts.Pod != nil {
		for i := range clients {
			clients[i].Pod = s.opts.Pod(clients[i].Node)
		}
	}
	slices.SortFunc(clients, func(a, b Client) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), a.Connected.Compare(b.Connected))
	})
	return clients
}

func (st *stream) describeClient() (Client, bool) {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.node == nil {
		return Client{}, false
	}
	c := Client{
		ID:        st.nodeID,
		Connected: st.connected,
		Delta:     st.delta,
		Clusters:  "all",
		Identity:  st.caller.Identity,
		Warnings:  st.view.Warnings,
		Upstreams: st.initialClusters,
		Node:      st.node,
		Types:     map[string]TypeStatus{},
	}
	if c.Identity.Pod != "" && c.Identity.Pod != st.nodeID {
		c.Identity.Reason = fmt.Sprintf("node.id %.300q does not match the authenticated pod", st.nodeID)
	}
	if st.view.Demand != nil {
		c.Clusters = "on-demand"
	}
	for t := range xds.Types() {
		ts := &st.types[t]
		if !ts.requested {
			continue
		}
		status := TypeStatus{Sent: ts.sentVersion, Acked: ts.ackedVersion}
		if ts.nack != nil {
			n := *ts.nack
			status.Nack = &n
		}
		status.Withheld, status.Suspects = st.listWithheld(t)
		c.Types[t.String()] = status
	}
	c.KeptListeners = st.keptListeners()
	c.MissingModule = st.module.missing
	c.State = st.slowReason(time.Now())
	return c, true
}

// Node returns the node of the client's most recent stream, or nil if it has no stream.
func (s *Server) Node(client string) *corev3.Node {
	streams := s.streamsOf(client)
	if len(streams) == 0 {
		return nil
	}
	latest := slices.MaxFunc(streams, func(a, b *stream) int { return a.connected.Compare(b.connected) })
	latest.mu.Lock()
	defer latest.mu.Unlock()
	return latest.node
}

// slowReason returns the text of [Client.State]. st.mu must be held.
func (st *stream) slowReason(now time.Time) string {
	late := func(since time.Time) bool { return !since.IsZero() && now.Sub(since) > st.server.opts.Grace }
	if late(st.sendSince) {
		return fmt.Sprintf("not reading: a response has been blocked for %v", now.Sub(st.sendSince).Round(time.Second))
	}
	for t := range xds.Types() {
		if ts := &st.types[t]; ts.inFlight && late(ts.sentAt) {
			return fmt.Sprintf("has not acknowledged %s for %v", t, now.Sub(ts.sentAt).Round(time.Second))
		}
	}
	return ""
}

// listWithheld returns the Withheld and Suspects fields of a [TypeStatus]. Both locks must be held.
func (st *stream) listWithheld(t xds.Type) (withheld []Withheld, suspects int) {
	ts := &st.types[t]
	for id := range ts.withheld.All() {
		r, ok := ts.quarantine.rejections[id]
		switch {
		case !ok:
			suspects++
		case len(withheld) < maxListedWithheld:
			withheld = append(withheld, Withheld{Name: st.server.table.Name(id), Version: r.version, Error: r.text, At: r.at})
		}
	}
	slices.SortFunc(withheld, func(a, b Withheld) int { return cmp.Compare(a.Name, b.Name) })
	return withheld, suspects
}

// countWithheld returns the number of withheld resources of a type, summed over all clients.
func (s *Server) countWithheld(t xds.Type) (n int) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for st := range s.streams {
		st.mu.Lock()
		n += st.types[t].withheld.Count()
		st.mu.Unlock()
	}
	return n
}

// countSlow returns the number of streams whose client has not read or acknowledged a response within the grace period.
func (s *Server) countSlow() (n int) {
	now := time.Now()
	s.mu.RLock()
	defer s.mu.RUnlock()
	for st := range s.streams {
		st.mu.Lock()
		if st.slowReason(now) != "" {
			n++
		}
		st.mu.Unlock()
	}
	return n
}

// ClientInfo describes a client at the start of its stream.
type ClientInfo struct {
	// Node is never nil. Its id is the authenticated pod, or the value that the client sent if it is not authenticated.
	Node   *corev3.Node
	Delta  bool
	Proved bool // whether the client is authenticated
	// Token is the stream's unverified bearer token, if any.
	Token string
	// Network is the network namespace cookie; see [Caller].
	Network uint64
	// Context is the context of the stream's gRPC call.
	Context context.Context
}
