// Package zones estimates the share of calls that cross zones.
//
// The sidecars' call counters do not name the called pod, and a further tag would cost CPU time. The estimate therefore
// uses the calls that sidecars already report for load balancing.
package zones

import (
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// period is the length of each of the two periods that a share covers.
	period = 30 * time.Second
	// maxShareAge is how long a share outlives its last period's start. It bridges pauses in sampling.
	maxShareAge = 2 * time.Minute
	// keepIdle is how long an edge without calls keeps its metric series, and keepDead how long if its revision is gone.
	keepIdle, keepDead = time.Hour, 5 * time.Minute
	// refreshInterval is the interval at which the node's zone is looked up and idle edges are removed.
	refreshInterval = 5 * time.Second
)

// Meter counts the calls of this node's sidecars by whether they cross zones. It is safe for concurrent use.
type Meter struct {
	store     *kube.Store
	directory *nodecache.Directory
	maxEdges  int
	calls     *prometheus.CounterVec

	// mu guards the fields below. It is held while the store and the directory are read.
	mu          sync.Mutex
	zone        string // of this node
	refreshedAt time.Time
	fullAt      time.Time // when no edge could be evicted
	edges       map[edge]*window
	byNamespace map[string]int // number of edges, by caller namespace
}

// edge identifies the calls from a workload to a revision. Like metric labels, its names have no kind.
type edge struct{ caller, callerNamespace, callee, calleeNamespace, revision string }

func (e edge) labels(crossZone bool) []string {
	return []string{e.caller, e.callerNamespace, e.callee, e.calleeNamespace, e.revision, strconv.FormatBool(crossZone)}
}

// window holds the recent calls of an edge.
type window struct {
	start             time.Time // of the current period
	previous, current struct{ all, crossZone float64 }
}

func (w *window) add(calls float64, crossZone bool, now time.Time) {
	switch age := now.Sub(w.start); {
	case age >= 2*period:
		*w = window{start: now}
	case age >= period:
		*w = window{start: w.start.Add(period), previous: w.current}
	}
	w.current.all += calls
	if crossZone {
		w.current.crossZone += calls
	}
}

// NewMeter returns a meter that exports at most maxSeries metric series.
func NewMeter(store *kube.Store, directory *nodecache.Directory, maxSeries int, metrics prometheus.Registerer) *Meter {
	return &Meter{
		store:       store,
		directory:   directory,
		maxEdges:    maxSeries / 2,
		edges:       map[edge]*window{},
		byNamespace: map[string]int{},
		calls: promauto.With(metrics).NewCounterVec(prometheus.CounterOpts{
			Name: "fingerpost_zone_calls_total",
			Help: "Estimated number of calls through this node's sidecars, by whether the called pod is in another zone.",
		}, []string{
			"source_workload", "source_workload_namespace",
			"destination_workload", "destination_workload_namespace", "destination_revision", "cross_zone",
		}),
	}
}

// Count records a call that the sidecar of a pod ("namespace/name") has reported, unless either zone is unknown. calls
// is the number of actual calls that it stands for, which is lower for the kinds of call that are reported more often.
func (m *Meter) Count(pod string, to netip.Addr, calls float64) {
	now := time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	if now.Sub(m.refreshedAt) >= refreshInterval {
		m.refreshLocked(now)
	}
	if m.zone == "" || calls <= 0 {
		return
	}
	namespace, name, _ := strings.Cut(pod, "/")
	caller := m.store.Pod(namespace, name)
	callee, found := m.directory.PodViewAt(to)
	if caller == nil || !found || callee.Zone() == "" {
		return
	}
	e := edge{mtls.WorkloadOf(caller.Workload.Kind, workloadOf(&caller.Pod)), namespace,
		workloadOf(callee.Pod), callee.Namespace, withoutKind(callee.OwnerName)}
	crossZone := callee.Zone() != m.zone
	if m.edges[e] == nil {
		if !m.makeRoomLocked(namespace, now) {
			return
		}
		m.edges[e] = &window{}
		m.byNamespace[namespace]++
		m.calls.WithLabelValues(e.labels(!crossZone)...) // a ratio needs both series
	}
	m.edges[e].add(calls, crossZone, now)
	m.calls.WithLabelValues(e.labels(crossZone)...).Add(calls)
}

func (m *Meter) refreshLocked(now time.Time) {
	m.zone, m.refreshedAt = m.store.Place().Zone, now
	m.removeIdleLocked(now, keepDead)
}

// Expire removes idle edges, even if no more calls are counted.
func (m *Meter) Expire(now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.removeIdleLocked(now, keepDead)
}

// makeRoomLocked reports whether a namespace may add an edge. At the limit, it removes the edges of deleted revisions.
func (m *Meter) makeRoomLocked(namespace string, now time.Time) bool {
	hasRoom := func() bool { return fairshare.MayGrow(m.byNamespace[namespace], len(m.edges), m.maxEdges) }
	if !hasRoom() && now.Sub(m.fullAt) >= refreshInterval {
		if m.removeIdleLocked(now, 0); !hasRoom() {
			m.fullAt = now
		}
	}
	return hasRoom()
}

func (m *Meter) hasRevision(e edge) bool {
	r := m.store.Revision(e.calleeNamespace, e.revision)
	return r != nil && r.Pods > 0
}

func (m *Meter) removeIdleLocked(now time.Time, keepDead time.Duration) {
	clear(m.byNamespace)
	for e, w := range m.edges {
		if idle := now.Sub(w.start); idle < keepDead || idle < keepIdle && m.hasRevision(e) {
			m.byNamespace[e.callerNamespace]++
			continue
		}
		delete(m.edges, e)
		m.calls.DeleteLabelValues(e.labels(false)...)
		m.calls.DeleteLabelValues(e.labels(true)...)
	}
}

// SetShares sets [callstats.Row.CrossZone] in the rows for which there are recent samples.
func (m *Meter) SetShares(rows []callstats.Row) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for i := range rows {
		from, to := &rows[i].Caller, &rows[i].Callee
		w := m.edges[edge{withoutKind(from.Workload), from.Namespace, withoutKind(to.Workload), to.Namespace, to.Revision}]
		if w != nil && time.Since(w.start) < maxShareAge {
			rows[i].CrossZone = new((w.previous.crossZone + w.current.crossZone) / (w.previous.all + w.current.all))
		}
	}
}

func workloadOf(p *nodecache.Pod) string {
	return withoutKind(format.Workload(p.Workload.String(), p.OwnerName))
}

func withoutKind(object string) string {
	_, name, _ := strings.Cut(object, "/")
	return name
}
