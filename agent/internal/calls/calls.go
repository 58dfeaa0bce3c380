// Package calls receives call metrics from sidecars and attributes them to workloads, revisions and Services.
//
//	metrics, every 5 s ──▶ decode.Flush ──▶ attribution ──▶ ledger ──▶ totals ──▶ /calls, /metrics
//	                                                          ▲ notes
//	access log entries ──▶ decode.Call ─┬─▶ attribution ──────┴──────▶ recent ──▶ /calls/recent
//	                                    ├─▶ cancellation, which attribution consults
//	                                    └─▶ samples ──▶ Options.Observe
//
//	load reports of proxyless clients ─┬─▶ attribution ──▶ loadtotals ──▶ /calls, /metrics
//	                                   └─▶ Options.ObserveLoads
//
// Each step is a package under internal. This package has the streams, the lock, the state file and the callbacks.
//
// Reports come from untrusted clients.
//
// # Totals
//
// A sidecar sends cumulative counters. A [Receiver] remembers the last value of each and adds the deltas to the node's
// totals. The totals and the last values are always updated and saved together, so each call is counted exactly once
// even if the agent was down, crashed or was replaced. Only latencies and individual calls have a gap then. Only one
// agent per node counts at a time: it holds the lock on the state file, and saves before releasing it.
//
// Tunneled and passed-through connections are counted in the same way, in rows of their own.
//
// A sidecar that cannot use Envoy's stats logger logs each increment instead. The receiver sums these entries and adds
// them to the sidecar's next flush. Such calls are counted at most once; see [Receiver.Undercounted].
//
// # Limits
//
// A caller can make up methods and report arbitrary data, so memory use is limited per caller, per namespace and in
// total. The rows of deleted revisions and workloads expire, and are the first to give way at a limit. Calls beyond the
// limits are counted under [callstats.MethodOther].
package calls

import (
	"context"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	accesslogservice "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	lrs "github.com/envoyproxy/go-control-plane/envoy/service/load_stats/v3"
	metricsservice "github.com/envoyproxy/go-control-plane/envoy/service/metrics/v3"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/fingerpost/fingerpost/agent/internal/balance"
	"github.com/fingerpost/fingerpost/agent/internal/balance/sampling"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/attribution"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/authzreport"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/cancellation"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/counterlog"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/ledger"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/loadtotals"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/recent"
	"github.com/fingerpost/fingerpost/agent/internal/cluster/syncstate"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/ejection"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/nodecache"
)

// DefaultSeries and MaxSeries are the default and maximum of [Options.Series].
const (
	DefaultSeries = 5000
	MaxSeries     = 100000
)

// Options configures a [Receiver]. Callbacks are optional unless noted. They are called concurrently and without any
// lock held.
type Options struct {
	Node          string // the name of this node
	ClusterDomain string
	Directory     *nodecache.Directory
	Store         *kube.Store
	// Stages defaults to [syncstate.Complete]. Reports wait for a limited time until the agent is ready, and so knows the
	// pods, Services and methods that calls are attributed to.
	Stages *syncstate.Stages
	// Authorize returns an error to reject the caller of a stream. It is required.
	Authorize func(context.Context) error
	// IsTokenOf reports whether a token is known to belong to a pod ("namespace/name").
	IsTokenOf func(pod, token string) bool
	// Enforces returns an error if this node does not block plaintext to one of its strict pods. It may be nil.
	Enforces func(*nodecache.Pod) error
	// Providers returns the owners that serve a gRPC service to callers in a namespace.
	Providers func(namespace, service string) []*nodecache.Owner
	// Destination returns the original destination of a redirected connection, given its number.
	Destination func(netip.Addr) (netip.AddrPort, bool)
	// SetTap sets whether the sidecar of a pod ("namespace/name") reports every call individually.
	SetTap func(pod string, on bool)
	// Silent returns the connected clients that do not report call metrics.
	Silent func() []callstats.Silent
	// Unrecorded returns the connected clients whose calls are missing from the call history. Diagnostic tools are
	// included only if withTools is set.
	Unrecorded func(withTools bool) []callstats.Silent

	// Series is the maximum number of per-method series. If it is 0, all of a workload's calls are counted under
	// [callstats.MethodOther].
	Series int
	// StateDir is where totals are saved. If it is empty, they are kept only in memory.
	StateDir string

	// Observe passes a pod's failed and sampled calls to the load balancer; see [balance.Balancer.Observe]. If
	// RequireAuthentication is set, it is called only for authenticated pods.
	Observe               func(pod string, calls ...balance.Call)
	RequireAuthentication bool
	// ObserveLoads is called for the same pods, and is required with Observe; see [balance.Balancer.ObserveLoads].
	ObserveLoads func(pod string, loads []balance.Load)
	// LoadReports sets the intervals of load reports. If it is nil, the agent accepts none.
	LoadReports *sampling.LoadReports
	// OpenStreams is called for the same pods with each report; see [balance.Balancer.SetStreams].
	OpenStreams func(pod string, byCluster map[string]uint32)
	// Usage is called for the same pods with each report: the number of new calls in both directions, and the sidecar's
	// memory in bytes, or 0 if unknown. It must not block.
	Usage func(pod string, calls, memory uint64)
	// OpenTunnels is called with the entries of [callstats.TunnelLogName] from the authenticated pod with the UID.
	OpenTunnels func(uid string, entries []*accesslog.HTTPAccessLogEntry)
	// ConnectionFailed is called when a sidecar reports a connection failure on the stream with the context.
	ConnectionFailed func(ctx context.Context, nodeID string, level ejection.Level)
	// Failed is called for each failed call. It must not block.
	Failed func(*Failure)
	// Served is called with the owners whose pods have completed calls with OK. It must not block.
	Served func(nodecache.OwnerKey)
	// Unserved is called with the clusters for which calls from a namespace found no endpoint, or waited in vain.
	Unserved func(namespace string, clusters ...string)
	// Waiting is called with the gRPC services whose calls from a namespace have waited a second or more for a cluster.
	Waiting func(namespace string, services []string)
	// CalledByName is called for each report with calls that name only a gRPC service. It must not block.
	CalledByName func(namespace, service string)
	// Used is called when an authenticated pod calls a known method (pkg.Service/Method) of a workload: at least once
	// per day of use, but not for every report. It must not block.
	Used func(caller, callee callstats.Party, method string, at time.Time)

	Health  *health.Registry
	Logger  *slog.Logger
	Metrics prometheus.Registerer
}

// Failure is an individual failed call.
type Failure = attribution.Call

// Receiver receives call metrics and access logs from sidecars. All methods are safe for concurrent use.
type Receiver struct {
	metricsservice.UnimplementedMetricsServiceServer
	accesslogservice.UnimplementedAccessLogServiceServer

	// Set by New, read-only.
	o        Options
	log      *slog.Logger
	metrics  *metrics
	resolver attribution.Resolver // has its own lock, and takes mu
	authz    authzreport.Builder
	loads    *loadtotals.Totals
	wake     chan struct{}   // wakes Run
	file     chan *stateFile // acts as a lock: holds the file while it is not in use

	// mu guards the fields below. Reports are decoded and attributed without it.
	mu      sync.Mutex
	streams streams
	ledger  *ledger.Ledger // nil unless this agent is counting
	recent  recent.Calls
	judge   *cancellation.Judge
	logged  counterlog.Log
	taps    map[string]time.Time // expiry time, by pod
	// discovery is by connection, for each of which gRPC has one Peer.
	discovery map[*peer.Peer]*discoveryStreams
	// denialSeries has the time of the last update of each workload's series of denied or rate-limited calls.
	denialSeries map[nodecache.Name]time.Time
}

// New returns a receiver. It starts counting once [Receiver.Run] has loaded the saved state.
func New(o Options) *Receiver {
	if o.Stages == nil {
		o.Stages = syncstate.Complete(o.Store)
	}
	r := &Receiver{
		o: o, log: o.Logger.With("part", health.Calls),
		authz: authzreport.Builder{Node: o.Node, Directory: o.Directory, Store: o.Store, Enforces: o.Enforces},
		wake:  make(chan struct{}, 1), file: make(chan *stateFile, 1), streams: newStreams(), taps: map[string]time.Time{},
		denialSeries: map[nodecache.Name]time.Time{}, logged: counterlog.New(), loads: loadtotals.New(time.Now()),
		discovery: map[*peer.Peer]*discoveryStreams{}, judge: cancellation.NewJudge(),
	}
	r.resolver = attribution.Resolver{
		Node:          o.Node,
		ClusterDomain: o.ClusterDomain,
		Directory:     o.Directory,
		Store:         o.Store,
		Providers:     o.Providers,
		Destination:   o.Destination,
		HasCalled:     r.hasCalled,
	}
	r.file <- newStateFile(o.StateDir, r.log)
	r.metrics = newMetrics(o.Metrics, r)
	o.Health.Set(health.Calls, health.Off(health.Starting, "starting"))
	return r
}

// Register registers the services that clients report to. The server needs [ServerOptions].
func (r *Receiver) Register(s grpc.ServiceRegistrar) {
	metricsservice.RegisterMetricsServiceServer(s, r)
	accesslogservice.RegisterAccessLogServiceServer(s, r)
	if r.o.LoadReports != nil {
		lrs.RegisterLoadReportingServiceServer(s, r)
	}
}

// withLedger calls f with r.mu held. It returns false instead if this agent is not counting.
func (r *Receiver) withLedger(f func(*ledger.Ledger)) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ledger == nil {
		return false
	}
	f(r.ledger)
	return true
}

func (r *Receiver) hasCalled(caller callstats.Party, method string) (ok bool) {
	r.withLedger(func(l *ledger.Ledger) { ok = l.Totals.HasCalled(caller, method) })
	return ok
}
