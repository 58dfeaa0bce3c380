// Package calls receives what sidecars report of the calls that they make, and joins it with what the agent knows.
//
//	sidecar ──metrics, every 5 s──▶ stream ──▶ flush ──differences──▶ totals ──▶ /calls, /metrics
//	        ──single calls────────▶ stream ──▶ callstats.Call ──────▶ recent ──▶ /calls/recent
//
// A report is a statement of a client. It never changes where calls go.
//
// # Totals
//
// A sidecar sends its counters as totals since it started. A [Receiver] keeps the last total of each, and adds
// differences. Totals of the node and last totals of the sidecars are of one moment, in memory and in the state file. So
// a call counts once, also if an agent was away, crashed or was replaced meanwhile. Only latencies and single calls have a
// gap then. One agent of a node counts at a time: it holds the lock of the state file, and saves before it releases it.
//
// # Bounds
//
// A caller can invent methods, and report what it likes. What it makes the agent keep is bounded by caller and in total;
// see mayGrow. Calls beyond count under [callstats.MethodOther].
package calls

import (
	"context"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	accesslogservice "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	metricsservice "github.com/envoyproxy/go-control-plane/envoy/service/metrics/v3"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/nodecache"
)

// DefaultSeries is the default of [Options.Series], and MaxSeries its largest value.
const (
	DefaultSeries = 5000
	MaxSeries     = 100000
)

// Options configures a [Receiver]. Functions may be nil if nothing else is said. They are called without a lock, for
// several sidecars at a time.
type Options struct {
	Node          string // the name of this node
	ClusterDomain string
	Directory     *nodecache.Directory
	Store         *kube.Store
	// Authorize returns an error if the server refuses the caller of a stream. Needed.
	Authorize func(context.Context) error
	// IsTokenOf reports whether a token is known to be that of a pod ("namespace/name").
	IsTokenOf func(pod, token string) bool
	// Providers returns the owners that serve a gRPC service for callers of a namespace.
	Providers func(namespace, service string) []*nodecache.Owner
	// Destination returns where a redirected connection was made to, by its number.
	Destination func(netip.Addr) (netip.AddrPort, bool)
	// SetTap makes the sidecar of a pod ("namespace/name") report all of its calls one by one, or ends that.
	SetTap func(pod string, on bool)
	// Silent returns the connected clients whose calls are not reported.
	Silent func() []callstats.Silent

	// Series bounds the outcomes of methods that are counted apart. With 0 all calls of a workload count under
	// [callstats.MethodOther].
	Series int
	// StateDir is where totals are kept; empty: in memory alone.
	StateDir string

	// Failed gets each single call that failed. It must return at once.
	Failed func(*Failure)
	// Used gets each known method (pkg.Service/Method) that a workload calls of another, at least once a day and not with
	// each report. The caller's pod is authenticated. It must return at once.
	Used func(caller, callee callstats.Party, method string, at time.Time)

	Health  *health.Registry
	Logger  *slog.Logger
	Metrics prometheus.Registerer
}

// Failure is a single call that failed.
type Failure struct {
	callstats.Call // with an empty Reason if the server itself answered
	// Authenticated is set if the caller's pod is authenticated. Otherwise it is what the sidecar says.
	Authenticated bool
	Owner         nodecache.OwnerKey // of the callee's pod; zero: not known
}

// Receiver receives reports. All methods are safe for concurrent use.
type Receiver struct {
	metricsservice.UnimplementedMetricsServiceServer
	accesslogservice.UnimplementedAccessLogServiceServer

	// Set by New, read-only.
	o       Options
	log     *slog.Logger
	metrics *metrics
	owners  ownerIndex      // has its own lock
	wake    chan struct{}   // wakes Run
	file    chan *stateFile // has the file while it is not in use

	// mu guards what follows. Reports are decoded and joined without it.
	mu      sync.Mutex
	streams streams
	state   *state // nil: this agent does not count
	recent  recentCalls
	taps    map[string]time.Time // until when, by pod
}

// New returns a receiver that counts once [Receiver.Run] has read the state.
func New(o Options) *Receiver {
	r := &Receiver{
		o: o, log: o.Logger.With("part", health.Calls), owners: ownerIndex{store: o.Store, directory: o.Directory},
		wake: make(chan struct{}, 1), file: make(chan *stateFile, 1), streams: newStreams(), taps: map[string]time.Time{},
	}
	r.file <- newStateFile(o.StateDir, r.log)
	r.metrics = newMetrics(o.Metrics, r)
	o.Health.Set(health.Calls, health.Off(health.Starting, "starting"))
	return r
}

// Register registers the services that sidecars report to.
func (r *Receiver) Register(s grpc.ServiceRegistrar) {
	metricsservice.RegisterMetricsServiceServer(s, r)
	accesslogservice.RegisterAccessLogServiceServer(s, r)
}

// mayGrow reports whether one of several users of a bounded table may have one more entry. One user has a quarter of
// all at most. The last quarter is left to users that have at most a 32nd, so that a few large ones leave room for the
// others.
func mayGrow(own, all, limit int) bool {
	return all < limit && own < max(limit/4, 1) && (all < limit/4*3 || own < max(limit/32, 1))
}
