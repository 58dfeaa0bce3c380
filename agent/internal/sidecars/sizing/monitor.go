// Package sizing warns about sidecars that need more CPU or memory than they request.
//
// Envoy reports its memory but not its CPU time, so CPU usage is estimated from the call rate. Cached pods have no
// requests, so the monitor reads the pods of busy sidecars from the API server.
package sizing

import (
	"context"
	"log/slog"
	"maps"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent/internal/calls/workloads"
	"github.com/fingerpost/fingerpost/internal/dataplane/sidecarcost"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// window is the period over which calls are averaged, and after which a silent sidecar is forgotten.
	window = time.Minute
	// warnInterval is how often a warning is repeated. The pod is read again first, because it may have been resized.
	warnInterval = 10 * time.Minute
	readTimeout  = 5 * time.Second
	maxQueued    = 1024
)

// Options configures a [Monitor]. All fields are required.
type Options struct {
	Read    func(context.Context, *nodecache.Pod) (*corev1.Pod, error)
	Exists  func(*nodecache.Pod) bool // called concurrently
	Warn    func(pod *nodecache.Pod, message string)
	Logger  *slog.Logger
	Metrics prometheus.Registerer
}

// Monitor compares the usage of a node's sidecars with their requests. Its methods are safe for concurrent use.
type Monitor struct {
	o          Options
	reports    chan report
	sidecars   map[string]*sidecar       // by pod UID; owned by Run
	undersized atomic.Pointer[[]sidecar] // copies
}

type report struct {
	pod           *nodecache.Pod
	calls, memory uint64
	at            time.Time
}

type sidecar struct {
	pod      *nodecache.Pod
	seen     time.Time
	since    time.Time // start of the current window
	calls    float64   // in that window
	used     amounts
	requests *amounts // nil until the pod has been read
	limits   amounts
	nextRead time.Time
}

// New returns a monitor.
func New(o Options) *Monitor {
	m := &Monitor{o: o, reports: make(chan report, maxQueued), sidecars: map[string]*sidecar{}}
	m.undersized.Store(new([]sidecar))
	promauto.With(o.Metrics).NewGaugeFunc(prometheus.GaugeOpts{
		Name: "fingerpost_undersized_sidecars",
		Help: "Number of sidecars on this node that need more CPU or memory than they request.",
	}, func() float64 { return float64(m.Undersized()) })
	return m
}

// Undersized returns the number of sidecars that need more than they request.
func (m *Monitor) Undersized() int { return len(m.currentlyUndersized()) }

// Problems returns a problem for each request that a sidecar exceeds.
func (m *Monitor) Problems() (problems []diagnosis.Problem) {
	for _, s := range m.currentlyUndersized() {
		for _, p := range s.used.diagnose(*s.requests, s.limits) {
			problems = append(problems, p.For(workloads.SubjectOf(s.pod)))
		}
	}
	return problems
}

// currentlyUndersized omits deleted pods, whose sidecars are forgotten only after a window of silence.
func (m *Monitor) currentlyUndersized() (current []sidecar) {
	for _, s := range *m.undersized.Load() {
		if m.o.Exists(s.pod) {
			current = append(current, s)
		}
	}
	return current
}

// Observe records a sidecar's calls since its last report, and its memory in bytes. It never blocks.
func (m *Monitor) Observe(pod *nodecache.Pod, calls, memory uint64) {
	select {
	case m.reports <- report{pod, calls, memory, time.Now()}:
	default:
	}
}

// Run processes reports until ctx is done.
func (m *Monitor) Run(ctx context.Context) {
	for tick := time.Tick(window); ; {
		select {
		case <-ctx.Done():
			return
		case r := <-m.reports:
			m.check(ctx, r.pod, m.add(r))
		case now := <-tick:
			maps.DeleteFunc(m.sidecars, func(_ string, s *sidecar) bool { return now.Sub(s.seen) > window })
		}
		var undersized []sidecar
		for _, s := range m.sidecars {
			if s.isUndersized() {
				undersized = append(undersized, *s)
			}
		}
		m.undersized.Store(&undersized)
	}
}

func (m *Monitor) add(r report) *sidecar {
	s := m.sidecars[r.pod.UID]
	if s == nil {
		s, r.calls = &sidecar{pod: r.pod, since: r.at}, 0 // these calls span an unknown time
		m.sidecars[r.pod.UID] = s
	}
	s.seen, s.used.mebibytes = r.at, float64(r.memory)/(1<<20)
	s.calls += float64(r.calls)
	if span := r.at.Sub(s.since); span >= window {
		s.used.millicores = sidecarcost.Millicores(s.calls / span.Seconds())
		s.since, s.calls = r.at, 0
	}
	return s
}

func (s *sidecar) isUndersized() bool { return s.requests != nil && s.used.exceed(*s.requests) }

// check reads the pod of a sidecar that may be undersized, and warns if it is.
func (m *Monitor) check(ctx context.Context, pod *nodecache.Pod, s *sidecar) {
	isSuspect := s.isUndersized() || s.requests == nil && s.used.exceed(negligible)
	if !isSuspect || s.seen.Before(s.nextRead) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	current, err := m.o.Read(ctx, pod)
	if err != nil {
		m.o.Logger.Debug("failed to read a sidecar's requests", "namespace", pod.Namespace, "pod", pod.Name, "error", err)
		s.nextRead = time.Now().Add(window)
		return
	}
	s.requests = new(requestsOf(&current.Spec))
	s.limits = limitsOf(&current.Spec)
	for _, p := range s.used.diagnose(*s.requests, s.limits) {
		m.o.Warn(pod, strings.ToUpper(p.Detail[:1])+p.Detail[1:]+": "+p.Remedy)
		s.nextRead = s.seen.Add(warnInterval)
	}
}
