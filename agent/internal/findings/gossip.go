package findings

import (
	"context"
	"crypto/ed25519"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/agent/internal/balance"
	findingsv1 "github.com/fingerpost/fingerpost/agent/internal/findings/fingerpost/findings/v1"
	"github.com/fingerpost/fingerpost/agent/peer"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// Options configures a [Gossip]. All fields but Metrics are required. The functions are called without any lock held.
type Options struct {
	Node string // the name of this node
	// NodesOf returns the sorted nodes that run a pod of a namespace.
	NodesOf func(namespace string) []string
	// Sign is [peer.Identity.Sign].
	Sign  func(message []byte) (signature []byte, key ed25519.PublicKey, certificate []byte)
	Trust peer.Trust
	// Send calls [Gossip.Serve] on another node.
	Send func(ctx context.Context, node string, request *findingsv1.ShareRequest) error
	// Apply receives all confirmed findings of a pool whenever they change. It must not block.
	Apply func(resources.PoolID, []balance.Finding)

	Metrics prometheus.Registerer
}

// Gossip exchanges findings with other agents. Its exported methods are safe for concurrent use.
type Gossip struct {
	o                 Options
	verify            func(key ed25519.PublicKey, message, signature []byte) bool // replaced in large simulations
	results, requests *prometheus.CounterVec
	wake              chan struct{}
	batches           chan batch
	deliveries        chan delivery
	sending           sync.WaitGroup

	// Owned by the goroutine of Run.
	table      *table
	own        map[resources.PoolID]map[string]string // reasons by member; empty until a withdrawal is sent
	applied    map[resources.PoolID][]balance.Finding
	namespaces map[string]*namespace
	outboxes   map[string]*outbox   // by node
	backoff    map[string]time.Time // until when a node is skipped

	// mu guards inbox.
	mu    sync.Mutex
	inbox map[resources.PoolID]map[string]string // changes to own
}

// batch is a peer's request.
type batch struct {
	from     string
	findings []*findingsv1.SignedFinding
}

// New returns a Gossip. It does nothing until [Gossip.Run] is called.
func New(o Options) *Gossip {
	g := &Gossip{
		o:      o,
		verify: ed25519.Verify,
		results: promauto.With(o.Metrics).NewCounterVec(prometheus.CounterOpts{
			Name: "fingerpost_peer_findings_total",
			Help: "Findings about slow and failing pods that this agent signed or received, by result.",
		}, []string{"result"}),
		requests: promauto.With(o.Metrics).NewCounterVec(prometheus.CounterOpts{
			Name: "fingerpost_peer_finding_requests_total",
			Help: "Completed requests that sent findings to other agents, by gRPC status.",
		}, []string{"code"}),
		wake:       make(chan struct{}, 1),
		batches:    make(chan batch),
		deliveries: make(chan delivery),
		table:      newTable(),
		own:        map[resources.PoolID]map[string]string{},
		applied:    map[resources.PoolID][]balance.Finding{},
		namespaces: map[string]*namespace{},
		outboxes:   map[string]*outbox{},
		backoff:    map[string]time.Time{},
		inbox:      map[resources.PoolID]map[string]string{},
	}
	g.results.WithLabelValues(string(signedHere))
	g.results.WithLabelValues(string(accepted))
	return g
}

// Serve handles a request of the agent on node from. The error is a gRPC status.
func (g *Gossip) Serve(ctx context.Context, from string, request *findingsv1.ShareRequest) error {
	if n := len(request.GetFindings()); n > maxBatch {
		return status.Errorf(codes.InvalidArgument, "request has %d findings; the maximum is %d", n, maxBatch)
	}
	select {
	case g.batches <- batch{from, request.GetFindings()}:
		return nil
	case <-ctx.Done():
		return status.FromContextError(ctx.Err()).Err()
	}
}

// Run exchanges findings until ctx is canceled.
func (g *Gossip) Run(ctx context.Context) {
	defer g.sending.Wait()
	var tick <-chan time.Time
	for {
		select {
		case <-g.wake:
			g.takeOwn(time.Now())
		case b := <-g.batches:
			g.receive(b, time.Now())
		case d := <-g.deliveries:
			g.finish(d, time.Now())
		case <-tick:
			tick = nil
			g.maintain(time.Now())
		case <-ctx.Done():
			return
		}
		g.flush(ctx)
		g.apply()
		if tick == nil && !g.isIdle() {
			tick = time.After(tickInterval)
		}
	}
}

// isIdle reports whether there is nothing to expire or renew.
func (g *Gossip) isIdle() bool { return g.table.total+len(g.own)+len(g.namespaces)+len(g.backoff) == 0 }

// maintain removes expired state, and renews this node's findings.
func (g *Gossip) maintain(now time.Time) {
	g.table.expire(now)
	maps.DeleteFunc(g.backoff, func(_ string, until time.Time) bool { return !now.Before(until) })
	maps.DeleteFunc(g.namespaces, func(_ string, n *namespace) bool { return now.Sub(n.loadedAt) > lifetime })
	for pool := range g.own {
		g.announce(pool, now)
	}
}

// apply passes on the confirmed findings that have changed.
func (g *Gossip) apply() {
	for pool := range g.table.changed {
		confirmed := g.table.confirmed(pool, g.o.Node)
		if slices.Equal(confirmed, g.applied[pool]) {
			continue
		}
		if g.applied[pool] = confirmed; len(confirmed) == 0 {
			delete(g.applied, pool)
		}
		g.o.Apply(pool, slices.Clone(confirmed))
	}
	clear(g.table.changed)
}

// multipliers map a node's position in the sorted list of nodes to the positions of its targets. The first yields its
// successor, so that a finding reaches every node. The others scatter, so that it takes few hops. They are primes above
// any number of nodes, so each mapping is a permutation, and no node has many more sources than targets.
var multipliers = [...]int64{1, 1_000_003, 15_485_863, 179_424_673}

// maxCandidates limits the consecutive nodes that are considered for one target.
const maxCandidates = 8

// targets returns the nodes to which self sends findings. The next node replaces a skipped one. Agents need not agree
// on the list of nodes.
func targets(nodes []string, self string, isSkipped func(node string) bool) []string {
	position, ok := slices.BinarySearch(nodes, self)
	if !ok {
		return nil
	}
	chosen := make([]string, 0, len(multipliers))
	for i, multiplier := range multipliers {
		first := int64(position)*multiplier + int64(1+i*len(nodes)/len(multipliers))
		for step := range int64(maxCandidates) {
			node := nodes[(first+step)%int64(len(nodes))]
			if node != self && !isSkipped(node) && !slices.Contains(chosen, node) {
				chosen = append(chosen, node)
				break
			}
		}
	}
	return chosen
}
