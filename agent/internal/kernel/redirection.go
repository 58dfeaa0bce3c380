package kernel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/fingerpost/fingerpost/agent/internal/publish"
	"github.com/fingerpost/fingerpost/bpf/redirect"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

const (
	// gatherInterval is the minimum time between two updates of the kernel's destinations.
	gatherInterval = 100 * time.Millisecond
	// clockInterval is the precision of the longer intervals here.
	clockInterval = time.Second
	// sweepInterval is how often deleted pods are looked for.
	sweepInterval = 10 * time.Second
	// handoverTimeout is how long the agent that has handed over its sockets may still
	// have the programs. It closes them within gatherInterval.
	handoverTimeout = 10 * time.Second
	// reconnectPeriod is the time after the start of an agent in which the sidecars of
	// its predecessor connect. Until it is over the agent keeps their pods redirected.
	reconnectPeriod = 2 * time.Minute
	// drainPeriod is how long Envoy keeps the connections of a listener that was replaced (--drain-time-s).
	drainPeriod = 10 * time.Minute

	// reasonStarting is why an agent does not redirect before its first attempt has ended.
	reasonStarting = "starting"
)

// Redirection has the kernel send connections of pods to their sidecar, as long as this
// agent holds the sockets: of pods whose sidecar listens for such connections, and to
// addresses where the directory knows gRPC services.
//
//	sidecar connects ──▶ AllowClient ──▶ its pod's connections are redirected
//	directory changes ─▶ Run ──────────▶ the kernel gets the destinations
//	pod is deleted ────▶ Run ──────────▶ the kernel forgets the pod, and closes connections to it
//
// A nil Redirection redirects nothing. All methods are safe for concurrent use.
type Redirection struct {
	// Set at creation, read-only.
	o         Options
	log       *slog.Logger
	dir       string // of the pinned programs and maps
	startedAt time.Time
	started   chan struct{} // see Started

	stopped atomic.Bool   // Run has ended
	changed notify.Signal // of stopped, redirector, offReason, and additions to pods

	// mu guards what follows. The compiler takes it to ask for a destination. Run alone
	// writes redirector, offReason and err, and so reads them without mu.
	mu           sync.RWMutex
	redirector   *redirect.Redirector     // nil: this process redirects nothing
	offReason    string                   // for the metric; empty while another agent redirects
	err          error                    // behind offReason; with a redirector, it controls the predecessor's programs
	setErr       error                    // of the last attempt to set the destinations
	pods         map[string]redirectedPod // by "namespace/name"; their sidecars listen
	destinations redirect.Destinations

	// Run owns what follows.
	listed   []netip.AddrPort      // destinations whose pods lastPods does not have yet
	lastPods map[netip.Addr]string // the UID of the last pod behind each destination
	// After the numbers were replaced: the sidecars still need listeners for the new ones, or drain the old ones.
	needsListeners bool
	drainingSince  time.Time
}

type redirectedPod struct {
	uid     string
	network uint64 // cookie of its network namespace
	user    uint32 // the sidecar's, whose own connections are not redirected
}

// NewRedirection returns a redirection that does nothing before [Redirection.Run]. The
// programs and maps are pinned in dir; empty: [redirect.DefaultDir].
func NewRedirection(o Options, dir string) *Redirection {
	o.Health.Set(health.Redirect, health.Off(health.Starting, "starting"))
	return &Redirection{
		o: o, log: o.Logger.With("part", health.Redirect), dir: cmp.Or(dir, redirect.DefaultDir), startedAt: time.Now(),
		offReason: reasonStarting, pods: map[string]redirectedPod{}, lastPods: map[netip.Addr]string{}, started: make(chan struct{}),
	}
}

// Started returns a channel that is closed once Run has tried to attach the programs, or has
// found that another agent holds the sockets.
func (r *Redirection) Started() <-chan struct{} { return r.started }

// AllowClient redirects the connections of a client's pod, if the pod is authenticated and
// the client says that it listens for them. It is called for each new stream.
func (r *Redirection) AllowClient(node *corev3.Node, caller ads.Caller) {
	client, err := resources.ParseClient(node)
	if err != nil || !client.Redirect || caller.Pod == "" || caller.Network == 0 {
		return
	}
	record := r.o.Store.Pod(client.Namespace, client.Pod)
	if record == nil || record.HostNetwork {
		return
	}
	pod := redirectedPod{uid: record.UID, network: caller.Network, user: caller.User}
	r.mu.Lock()
	if r.pods[caller.Pod] != pod {
		r.pods[caller.Pod] = pod
		err = r.allowLocked(caller.Pod, pod)
		r.changed.Notify()
	}
	r.mu.Unlock()
	r.logNotAllowed(caller.Pod, err)
}

// waitForHandover returns once this agent redirects or knows why it cannot, after
// handoverTimeout at the latest. An agent has the sockets a moment before it has the programs.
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
	err := r.redirector.Allow(pod.network, pod.user)
	if err != nil {
		delete(r.pods, name)
	}
	return err
}

func (r *Redirection) logNotAllowed(pod string, err error) {
	if err != nil {
		r.log.Warn("connections of a pod are not redirected", "pod", pod, "error", err)
	}
}

// Run redirects whenever this agent holds the sockets, until ctx ends. The channel is
// closed once the agent is ready: before that it knows less than its predecessor did, and
// leaves destinations and pods as they are.
func (r *Redirection) Run(ctx context.Context, p *publish.Publisher, holding *notify.Flag, ready <-chan struct{}) {
	sub := r.o.Directory.SubscribeServices()
	defer sub.Close()
	defer r.changed.Notify()
	defer r.close()
	defer r.stopped.Store(true)
	known := resources.NewDestinations(r.o.Directory)
	changed, isReady := true, false
	var holdsSince, failedAt, checkedAt, sweptAt time.Time
	var holdingChanged <-chan struct{}
	setStarted := sync.OnceFunc(func() { close(r.started) })
	clock := time.Tick(clockInterval)
	wait := func() {
		setStarted()
		gathered := time.After(gatherInterval)
		var retry <-chan time.Time
		if r.redirector != nil && isReady && changed || r.redirector == nil && holding.IsSet() && time.Since(failedAt) > checkInterval {
			retry = gathered
		}
		select {
		case <-sub.Changed():
			<-gathered
		case <-holdingChanged:
		case <-ready:
			ready, isReady = nil, true
		case <-retry:
		case <-clock:
		case <-ctx.Done():
		}
	}
	for ; ctx.Err() == nil; wait() {
		holdingChanged = holding.Changed()
		if known.Apply(sub.Poll(), sub.PollServices()) {
			changed = true
		}
		if !holding.IsSet() {
			r.close() // the agent that holds the sockets redirects
			holdsSince, failedAt = time.Time{}, time.Time{}
			continue
		}
		if holdsSince.IsZero() {
			holdsSince = time.Now()
		}
		if r.redirector == nil && time.Since(failedAt) > checkInterval {
			switch err := r.attach(p); {
			case err == nil:
				changed, checkedAt = true, time.Now()
			case redirect.ReasonOf(err) == redirect.Busy && time.Since(holdsSince) < handoverTimeout:
				// The predecessor is about to close its programs.
			default:
				failedAt = time.Now()
				r.disable(err, p)
			}
		}
		if r.redirector != nil && time.Since(checkedAt) > checkInterval {
			checkedAt = time.Now()
			r.check(p)
		}
		if r.redirector == nil || !isReady {
			continue
		}
		if changed {
			changed = !r.setDestinations(known.List(), p)
		}
		if !changed {
			r.drainOldNumbers(p)
		}
		if time.Since(sweptAt) > sweepInterval {
			sweptAt = time.Now()
			r.sweep()
		}
	}
}

// setDestinations gives the kernel the destinations, and has the clusters of redirected
// calls published. It reports whether the kernel took them.
func (r *Redirection) setDestinations(list []netip.AddrPort, p *publish.Publisher) bool {
	r.listed = list
	set, err := r.redirector.SetDestinations(list)
	r.mu.Lock()
	before := r.destinations
	if r.setErr = err; err == nil {
		r.destinations = set
	}
	r.mu.Unlock()
	if err != nil {
		r.log.Error("the kernel does not take the destinations of redirection", "error", err)
		return false
	}
	state := health.OK
	if set.Left > 0 {
		state = health.On(health.Degraded,
			fmt.Sprintf("%d destinations, and %d more that are called directly", set.Redirected, set.Left))
		if before.Left == 0 {
			r.log.Warn("there are more destinations than numbers for them; the rest is called directly", "redirected", set.Redirected, "left", set.Left)
		}
	}
	if r.err == nil {
		r.o.Health.Set(health.Redirect, state)
	}
	p.PublishDestinations()
	return true
}

// sweep tells the kernel that this agent runs, and removes what belongs to deleted pods.
// Without the former, connections of pods without TLS go where they are dialled after three minutes.
func (r *Redirection) sweep() {
	if err := r.redirector.Renew(); err != nil {
		r.log.Warn("connections are soon not redirected any more", "error", err)
	}
	if err := r.forgetDeletedPods(); err != nil {
		r.log.Warn("connections of pods that have gone", "error", err)
	}
	if err := r.closeConnectionsToDeletedPods(); err != nil {
		r.log.Warn("connections to pods that have gone stay open", "error", err)
	}
}

// forgetDeletedPods ends the redirection for deleted pods, and for pods of an earlier agent
// whose sidecars have not connected again, unless they have TLS.
func (r *Redirection) forgetDeletedPods() error {
	deleted := map[string]redirectedPod{}
	r.mu.RLock()
	pods := maps.Clone(r.pods)
	r.mu.RUnlock()
	for name, pod := range pods {
		if record := r.o.Store.WithUID(pod.uid); record == nil || record.String() != name {
			deleted[name] = pod
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	var errs []error
	live := map[uint64]bool{}
	for name, pod := range r.pods {
		if deleted[name] == pod { // else its name has a new pod by now
			delete(r.pods, name)
		} else {
			live[pod.network] = true
		}
	}
	for _, pod := range deleted {
		if !live[pod.network] { // else a new pod at its address was first taken for it
			errs = append(errs, r.redirector.Forget(pod.network))
		}
	}
	if time.Since(r.startedAt) < reconnectPeriod {
		return errors.Join(errs...)
	}
	tlsPods, err := r.redirector.TLSPods()
	if err != nil {
		return errors.Join(append(errs, err)...)
	}
	allowed, err := r.redirector.Allowed()
	errs = append(errs, err)
	for network := range allowed {
		if _, tls := tlsPods[network]; !live[network] && !tls {
			errs = append(errs, r.redirector.Forget(network))
		}
	}
	return errors.Join(errs...)
}

// closeConnectionsToDeletedPods closes connections to pods and Services that no longer
// exist. Otherwise the sidecar would answer each call on them with UNAVAILABLE, and a client
// with an open connection does not look for another address. A terminating pod still exists:
// it may answer the calls that it has.
func (r *Redirection) closeConnectionsToDeletedPods() error {
	dir, store := r.o.Directory, r.o.Store
	for _, to := range r.listed {
		if pod := dir.PodAt(to.Addr()); pod != nil {
			r.lastPods[to.Addr()] = pod.UID
		}
	}
	r.listed = nil
	err := r.redirector.Reset(func(addr netip.Addr) (exists bool) {
		if _, service := dir.ServiceAt(addr); service {
			return true
		}
		if uid, ok := r.lastPods[addr]; ok { // another pod may have the address by now
			return store.WithUID(uid) != nil
		}
		// A destination of an earlier agent may be a terminating pod.
		return store.At(addr) != nil || time.Since(r.startedAt) < reconnectPeriod
	})
	for addr, uid := range r.lastPods {
		if store.WithUID(uid) == nil {
			delete(r.lastPods, addr)
		}
	}
	return err
}

// Destination returns the destination to which a connection was made that the kernel
// redirected to a loopback address.
func (r *Redirection) Destination(loopback netip.Addr) (netip.AddrPort, bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if r.redirector == nil {
		return netip.AddrPort{}, false
	}
	return r.redirector.Destination(loopback)
}

// Number returns the loopback address to which connections to a destination are redirected.
func (r *Redirection) Number(to netip.AddrPort) (netip.Addr, bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if r.redirector == nil {
		return netip.Addr{}, false
	}
	return r.redirector.Number(to)
}

// RedirectsPod reports whether this agent redirects connections of a pod ("namespace/name").
func (r *Redirection) RedirectsPod(pod string) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	_, ok := r.pods[pod]
	return r.redirector != nil && ok
}

// redirects is RedirectsPod, but does not mistake a pod for an earlier one with its name.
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

// Connections returns how many connections of a pod ("namespace/name") were redirected to
// its sidecar since the pod started. ok is false if this agent does not redirect the pod,
// or if an agent of the first release, which did not count, redirected it first.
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

// DisabledReason says why this agent redirects nothing; empty if it redirects.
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
