package kernel

import (
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/detection"
	"github.com/fingerpost/fingerpost/agent/internal/kernel/bypass"
	"github.com/fingerpost/fingerpost/bpf/reset"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

const (
	// bypassScanInterval is how often the bypassing connections are read from the kernel.
	bypassScanInterval = 2 * time.Second
	// quietInterval is how often pending connections are checked for a quiet moment. A round number could stay in step
	// with the application's calls.
	quietInterval = 13 * time.Millisecond
	// attachTimeout is how long a sidecar waits for the programs.
	attachTimeout = 2 * time.Second
)

// BypassMonitor watches the connections that do not go through their pod's sidecar; see package bypass. It resets those
// that should, and detects HTTP/2 on those to unmarked ports (detector.go). It is active while this agent redirects at
// least one pod. A nil BypassMonitor reports nothing. All methods except Run are safe for concurrent use.
type BypassMonitor struct {
	// Set at creation, read-only.
	o           Options
	log         *slog.Logger
	redirection *Redirection
	clients     func() []ads.Client

	report  atomic.Pointer[bypassReport]
	count   atomic.Uint64 // connections reset so far
	started notify.Flag   // the programs are attached, or have failed
}

// NewBypassMonitor returns a monitor, or nil if r is nil. It resets nothing if the reset component is off.
func NewBypassMonitor(r *Redirection, clients func() []ads.Client) *BypassMonitor {
	if r == nil {
		return nil
	}
	b := &BypassMonitor{o: r.o, log: r.log, redirection: r, clients: clients}
	b.report.Store(&bypassReport{})
	return b
}

// Run watches connections until ctx is canceled.
func (b *BypassMonitor) Run(ctx context.Context) {
	for ctx.Err() == nil {
		changed := b.redirection.changed.Changed()
		var err error
		if redirector, _ := b.redirection.activePods(); redirector != nil {
			err = b.watch(ctx, redirector)
			changed = nil
		}
		b.started.Set(err != nil)
		before := b.report.Swap(&bypassReport{err: err})
		switch {
		case err != nil:
			if before.err == nil {
				b.log.Warn("failed to watch for connections that bypass sidecars; retrying", "error", err)
			}
			notify.Sleep(ctx, checkInterval)
		case changed != nil:
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	}
}

// WaitWatching blocks until the connections of a redirected pod ("namespace/name") are watched. Otherwise the programs
// could miss the handshakes of the node's first pod, and its ports would stay unbalanced.
func (b *BypassMonitor) WaitWatching(pod string) {
	if b.o.BalanceDetected && b.redirection.RedirectsPod(pod) && b.redirection.failure() == nil {
		ctx, cancel := context.WithTimeout(context.Background(), attachTimeout)
		defer cancel()
		b.started.Wait(ctx)
	}
}

// activePods returns the redirector and its pods. It returns nil if there are no pods, or if the programs are another
// agent's.
func (r *Redirection) activePods() (Redirector, []redirectedPod) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if r.err != nil || len(r.pods) == 0 {
		return nil, nil
	}
	return r.redirector, slices.Collect(maps.Values(r.pods))
}

// watch runs for as long as a redirector is active. It also returns when the reset component recovers, so that the next
// call can reset connections.
func (b *BypassMonitor) watch(ctx context.Context, redirector Redirector) error {
	watcher, err := bypass.OpenWatcher(redirector.Cgroup(), b.redirection.dir)
	if err != nil {
		return err
	}
	defer watcher.Close()
	b.started.Set(true)
	var sockets bypass.Sockets
	if !b.o.Health.Get(health.Reset).IsOff() {
		resetter, err := reset.Open(b.log)
		if err != nil {
			return err
		}
		defer resetter.Close()
		sockets = resetter
	}
	tracker, checkedAt := bypass.NewTracker(b.log, watcher, sockets), time.Now()
	for ctx.Err() == nil {
		changed := b.redirection.changed.Changed()
		active, redirected := b.redirection.activePods()
		resetHasRecovered := sockets == nil && !b.o.Health.Get(health.Reset).IsOff()
		if active != redirector || resetHasRecovered {
			break
		}
		if time.Since(checkedAt) > checkInterval {
			checkedAt = time.Now()
			if err := watcher.Check(); err != nil {
				return err
			}
		}
		watched, pods := b.byAddress(redirected)
		if err := watcher.SetPods(watched); err != nil {
			return err
		}
		if err := tracker.Scan(b.callers(pods)); err != nil {
			return err
		}
		sightings, err := watcher.TakeSightings()
		if err != nil {
			return err
		}
		flows := b.detect(sightings, redirected, b.report.Load().flows)
		b.report.Store(&bypassReport{bypasses: tracker.Bypasses(), flows: flows})
		b.resetUntilNextScan(ctx, tracker, changed)
	}
	return nil
}

func (b *BypassMonitor) resetUntilNextScan(ctx context.Context, tracker *bypass.Tracker, changed <-chan struct{}) {
	for scan := time.After(bypassScanInterval); ; {
		began := time.Now()
		closed, pending := tracker.ResetQuiet()
		if closed > 0 {
			b.report.Store(&bypassReport{bypasses: tracker.Bypasses(), flows: b.report.Load().flows})
			b.count.Add(uint64(closed))
		}
		var again <-chan time.Time
		if pending > 0 {
			again = time.After(max(quietInterval, pauseFactor*time.Since(began)))
		}
		select {
		case <-again:
			continue
		case <-scan:
		case <-changed:
		case <-ctx.Done():
		}
		return
	}
}

// byAddress indexes the redirected pods. Terminating pods are skipped, so that they can finish their calls.
func (b *BypassMonitor) byAddress(all []redirectedPod) (map[netip.Addr]bypass.Pod, map[netip.Addr]*nodecache.Pod) {
	watched, pods := map[netip.Addr]bypass.Pod{}, map[netip.Addr]*nodecache.Pod{}
	for _, p := range all {
		r := b.o.Store.WithUID(p.uid)
		if r == nil || !r.Addr.IsValid() || isTerminating(r) || hasExited(r) {
			continue
		}
		for _, addr := range append([]netip.Addr{r.Addr}, r.More...) {
			watched[addr] = bypass.Pod{Network: p.network, SidecarUID: uint64(p.user), FallsBack: p.sidecar.FallsBack}
			pods[addr] = &r.Pod
		}
	}
	return watched, pods
}

// callers returns a lookup function for one scan. It reads nothing until it is called.
func (b *BypassMonitor) callers(pods map[netip.Addr]*nodecache.Pod) func(bypass.Flow) bypass.Caller {
	connected, destinations := sync.OnceValue(b.connectedSidecars), map[netip.AddrPort]bypassedPort{}
	return func(f bypass.Flow) bypass.Caller {
		pod := pods[f.From]
		if pod == nil || b.redirection.Path(pod.String(), f.To) != redirection.Proxied {
			return bypass.Caller{}
		}
		if _, known := destinations[f.To]; !known {
			destinations[f.To] = b.describePort(f.To)
		}
		to := destinations[f.To]
		if !to.isWorthProxying {
			return bypass.Caller{}
		}
		escapesTLS := pod.TLS == nodecache.TLSStrict || (pod.TLS != nodecache.TLSDisabled && to.hasTLS)
		return bypass.Caller{
			Pod: pod, Connected: connected()[pod.String()], IsUrgent: to.isRouted || escapesTLS, IsDetected: to.isDetected,
		}
	}
}

// connectedSidecars returns when each pod's responsive sidecar connected.
func (b *BypassMonitor) connectedSidecars() map[string]time.Time {
	connected := map[string]time.Time{}
	for _, c := range b.clients() {
		if client, err := resources.ParseClient(c.Node); err == nil && client.Redirect && c.State == "" {
			connected[c.Identity.Pod] = c.Connected
		}
	}
	return connected
}

// bypassedPort describes the destination of a bypassing connection.
type bypassedPort struct {
	// isWorthProxying is not set if a sidecar could deliver no calls, because an open connection to a pod that is no
	// longer ready is then the better path. It is also not set for a detected port with nothing to balance.
	isWorthProxying bool
	isRouted        bool
	isDetected      bool
	hasTLS          bool // any of its pods has mTLS
}

func (b *BypassMonitor) describePort(to netip.AddrPort) bypassedPort {
	service, port := servicePortAt(b.o.Directory, to)
	rule := b.redirection.rule(to)
	if service == nil { // the calls to a member may be meant for its pod, so they are never urgent
		return bypassedPort{isWorthProxying: rule.Headless}
	}
	if rule.Proxy == redirection.NoCallers {
		return bypassedPort{isWorthProxying: detection.HasChoice(service, port, b.o.Node), isDetected: true}
	}
	isServing := func(e nodecache.ServiceEndpoint) bool { return e.State == nodecache.Serving }
	hasTLS := func(e nodecache.ServiceEndpoint) bool { return e.Pod.Pod != nil && e.Pod.TLS != nodecache.TLSDisabled }
	hasRoutes := len(b.o.Directory.RoutesOf(service.Key())) > 0
	return bypassedPort{
		isWorthProxying: hasRoutes || slices.ContainsFunc(service.Endpoints, isServing),
		isRouted:        rule.Routed,
		hasTLS:          slices.ContainsFunc(service.Endpoints, hasTLS),
	}
}
