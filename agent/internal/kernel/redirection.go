package kernel

import (
	"cmp"
	"errors"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/fingerpost/fingerpost/agent/internal/detection"
	"github.com/fingerpost/fingerpost/agent/internal/kernel/headless"
	"github.com/fingerpost/fingerpost/bpf/redirect"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

const (
	// batchInterval is the minimum time between updates of the kernel's destination map.
	batchInterval = 100 * time.Millisecond
	// clockInterval is the resolution of the longer intervals below.
	clockInterval = time.Second
	// sweepInterval is how often the state of deleted pods is cleaned up.
	sweepInterval = 10 * time.Second
	// handoverTimeout is how long the previous agent may keep the programs after handing over its sockets. It normally
	// releases them within batchInterval.
	handoverTimeout = 10 * time.Second
	// reconnectPeriod is how long the previous agent's sidecars have to reconnect after this agent starts. Their pods
	// stay redirected until then.
	reconnectPeriod = 2 * time.Minute
	// drainPeriod is how long calls can start on the connections of a listener that was replaced: Envoy closes a
	// connection after an hour without calls. Calls and connections that are open by then outlive their clusters.
	drainPeriod = time.Hour + time.Minute

	// reasonStarting is the off reason until the first attempt to attach the programs has finished.
	reasonStarting = "starting"
)

// Redirection makes the kernel redirect pod connections to the pod's sidecar while this agent holds the sockets. It
// applies to pods whose sidecar listens for redirected connections, and to the [resources.Destinations].
//
//	sidecar connects ──▶ AllowClient ──▶ the pod's connections are redirected
//	directory changes ─▶ Run ──────────▶ the kernel's destinations are updated
//	pod is deleted ────▶ Run ──────────▶ the pod is removed, and connections to it are closed
//
// A nil Redirection redirects nothing. All methods are safe for concurrent use.
type Redirection struct {
	// Set at creation, read-only.
	o         Options
	log       *slog.Logger
	dir       string // where programs and maps are pinned
	startedAt time.Time
	started   chan struct{} // see Started

	stopped atomic.Bool   // Run has returned
	changed notify.Signal // signals changes to stopped, redirector and offReason, and additions to pods

	headless headless.Members

	// mu guards the fields below. The compiler acquires it to look up a destination. Only Run writes redirector,
	// offReason and err, so Run reads them without mu.
	mu            sync.RWMutex
	redirector    Redirector               // nil: this process redirects nothing
	numbers       numberLookup             // the last redirector, even after it was closed
	offReason     string                   // metric label; empty while another agent redirects
	err           error                    // cause of offReason; if redirector is set too, it has adopted the previous programs
	setErr        error                    // result of the last destination update
	pods          map[string]redirectedPod // pods with a listening sidecar, by "namespace/name"
	detected      map[string]podDetection  // what the kernel has for each of these pods
	destinations  destinationCount
	lacksPodRules bool // see needsPodRules

	// The fields below are owned by Run.
	occupants occupants
	sawTLSPod time.Time // see needsPodRules
	// State after a renumbering: sidecars need listeners for the new numbers, or are draining the old listeners.
	needsListeners bool
	drainingSince  time.Time
}

// destinationCount is how many destinations are redirected, and how many did not fit in the eBPF maps.
type destinationCount struct{ Redirected, Left int }

type redirectedPod struct {
	uid     string
	network uint64 // network namespace cookie
	user    uint32 // the sidecar's UID, which is exempt from redirection
	sidecar redirection.Sidecar
	usesTLS bool
	client  detection.Client
}

// NewRedirection returns a Redirection that is inactive until [Redirection.Run] is called. Programs and maps are pinned
// in dir, which defaults to [redirect.DefaultDir].
func NewRedirection(o Options, dir string) *Redirection {
	o.Health.Set(health.Redirect, health.Off(health.Starting, "starting"))
	return &Redirection{
		o: o, log: o.Logger.With("part", health.Redirect), dir: cmp.Or(dir, redirect.DefaultDir), startedAt: time.Now(),
		offReason: reasonStarting, pods: map[string]redirectedPod{}, occupants: newOccupants(), started: make(chan struct{}),
		detected: map[string]podDetection{},
	}
}

// Started returns a channel that is closed once Run has tried to attach the programs, or has
// found that another agent holds the sockets.
func (r *Redirection) Started() <-chan struct{} { return r.started }

// AllowClient enables redirection for a client's pod if the pod is authenticated and the client listens for redirected
// connections. It is called for each new stream.
func (r *Redirection) AllowClient(node *corev3.Node, caller ads.Caller) {
	client, err := resources.ParseClient(node)
	if err != nil || !client.Redirect {
		return
	}
	r.waitForHandover() // the sidecar's clusters and routes depend on the numbers
	if caller.Pod == "" || caller.Network == 0 {
		return
	}
	record := r.o.Store.Pod(client.Namespace, client.Pod)
	if record == nil || record.HostNetwork {
		return
	}
	pod := redirectedPod{uid: record.UID, network: caller.Network, user: caller.User, sidecar: client.Redirection()}
	pod.sidecar.PodAddrs, pod.usesTLS = ownAddrs(&record.Pod), client.PodUID != ""
	pod.client = detection.ClientOf(&record.Pod)
	r.mu.Lock()
	if before := r.pods[caller.Pod]; before.uid == pod.uid {
		pod.sidecar.Uncertified = before.sidecar.Uncertified
	}
	if r.pods[caller.Pod] != pod {
		r.pods[caller.Pod] = pod
		err = r.allowLocked(caller.Pod, pod)
		r.changed.Notify()
	}
	r.mu.Unlock()
	r.logNotAllowed(caller.Pod, err)
	r.waitForPodRules(caller.Pod)
	r.waitForDetected(caller.Pod, pod)
}

// waitForHandover blocks until this agent redirects or has failed to, for at most handoverTimeout. An agent receives
// the sockets shortly before it can take over the programs.
func (r *Redirection) waitForHandover() {
	for timeout := time.After(handoverTimeout); ; {
		changed := r.changed.Changed()
		r.mu.RLock()
		pending := r.redirector == nil && (r.offReason == "" || r.offReason == reasonStarting)
		r.mu.RUnlock()
		if !pending || r.stopped.Load() {
			return
		}
		select {
		case <-changed:
		case <-timeout:
			return
		}
	}
}

func (r *Redirection) allowLocked(name string, pod redirectedPod) error {
	if r.redirector == nil {
		return nil
	}
	err := errors.Join(r.redirector.SetSidecar(pod.network, pod.sidecar), r.redirector.Allow(pod.network, pod.user))
	if err != nil {
		delete(r.pods, name)
	}
	return err
}

func (r *Redirection) logNotAllowed(pod string, err error) {
	if err != nil {
		r.log.Warn("failed to enable redirection for pod", "pod", pod, "error", err)
	}
}

// Path returns the way that a new connection from a pod ("namespace/name") to a destination takes.
func (r *Redirection) Path(pod string, to netip.AddrPort) redirection.Path {
	if r == nil {
		return redirection.Direct
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	p, ok := r.pods[pod]
	if r.redirector == nil || !ok {
		return redirection.Direct
	}
	return r.redirector.Path(p.network, to)
}

// RedirectsPod reports whether this agent redirects connections of a pod ("namespace/name").
func (r *Redirection) RedirectsPod(pod string) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	_, ok := r.pods[pod]
	return r.redirector != nil && ok
}

// redirects is like RedirectsPod, but also compares the UID to rule out an earlier pod with the same name.
func (r *Redirection) redirects(pod *nodecache.Pod) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.redirector != nil && r.pods[pod.String()].uid == pod.UID
}

// failure returns why redirection does not work. It is nil while the agent starts, and while another agent redirects.
func (r *Redirection) failure() error {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return cmp.Or(r.err, r.setErr)
}

// Connections returns how many connections of a pod ("namespace/name") were redirected to its sidecar since the pod
// started. ok is false if this agent does not redirect the pod.
func (r *Redirection) Connections(pod string) (n uint64, ok bool) {
	if r == nil {
		return 0, false
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	p, ok := r.pods[pod]
	if r.redirector == nil || !ok {
		return 0, false
	}
	return r.redirector.Connections(p.network)
}

// DisabledReason returns why this agent does not redirect, or "" if it does. The result is a metric label value.
func (r *Redirection) DisabledReason() string {
	if r == nil {
		return "not asked for"
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	if r.redirector == nil {
		return cmp.Or(r.offReason, "another agent")
	}
	return r.offReason
}
