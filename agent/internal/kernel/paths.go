package kernel

import (
	"cmp"
	"context"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/syncstate"
	"github.com/fingerpost/fingerpost/bpf/observe"
	"github.com/fingerpost/fingerpost/bpf/path"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
)

// maxRTTAge is how long a measured round-trip time overrides the default for its path class.
const maxRTTAge = 10 * time.Minute

// Paths tracks the network paths from this node to pods: kernel routes (the path component) and connection statistics
// (the observe component). All methods are safe for concurrent use.
type Paths struct {
	o          Options
	openRoutes func() (routeMap, error)
	routes     atomic.Pointer[routeMap] // nil until opening succeeds; not to be used while the path component is off
	observer   atomic.Pointer[observe.Observer]
	started    atomic.Pointer[time.Time] // when the latest observer was opened
}

// routeMap is implemented by [path.Map].
type routeMap interface {
	Of(to netip.Addr, local bool) path.Path
	Run(context.Context) error
	Close()
}

// NewPaths returns a Paths that can look up routes. Connection statistics are available once [Paths.Run] has started.
func NewPaths(o Options) *Paths {
	return newPaths(o, func() (routeMap, error) { return path.Open(path.Options{}) })
}

func newPaths(o Options, openRoutes func() (routeMap, error)) *Paths {
	p := &Paths{o: o, openRoutes: openRoutes}
	o.Health.Set(health.Observe, health.Off(health.Starting, "it has just started"))
	p.tryOpenRoutes()
	return p
}

// tryOpenRoutes reports whether routes can now be looked up.
func (p *Paths) tryOpenRoutes() bool {
	routes, err := p.openRoutes()
	if err != nil {
		p.disable(health.Path, health.Failed(err))
		return false
	}
	failed := p.routes.Swap(&routes)
	if failed != nil {
		(*failed).Close() // unused for at least checkInterval
	}
	p.o.Health.Set(health.Path, health.OK)
	return true
}

// Close releases the kernel resources. Call it after Run has returned.
func (p *Paths) Close() {
	if routes := p.routes.Load(); routes != nil {
		(*routes).Close()
	}
}

// Run watches route changes and, if observe is set, TCP connections until ctx is canceled. Once listed is reached,
// ownPod returns the agent's pod, or nil if it is unknown.
func (p *Paths) Run(ctx context.Context, observe bool, listed syncstate.Stage, ownPod func() *nodecache.Pod) {
	var observing sync.WaitGroup
	defer observing.Wait()
	if observe {
		observing.Go(func() { p.runObserver(ctx) })
	} else {
		p.disable(health.Observe, health.Off(health.Disabled, "switched off (--observe=false)"))
	}
	isOpen := p.routes.Load() != nil
	for isOpen || retryUntil(ctx, p.tryOpenRoutes) {
		err := p.watchRoutes(ctx, listed, ownPod)
		if err == nil {
			return
		}
		p.disable(health.Path, health.Off(health.Error, "failed to watch route changes: "+err.Error()))
		isOpen = false
	}
}

// watchRoutes keeps the open routes up to date. It returns nil when ctx is canceled.
func (p *Paths) watchRoutes(ctx context.Context, listed syncstate.Stage, ownPod func() *nodecache.Pod) error {
	routes := *p.routes.Load()
	ended := make(chan error, 1)
	go func() { ended <- routes.Run(ctx) }()
	select {
	case err := <-ended:
		return err
	case <-listed:
	}
	if own := ownPod(); own != nil && !own.HostNetwork {
		p.disable(health.Path, health.Off(health.Error,
			"the agent's pod is not on the host network and cannot see the node's routes; set hostNetwork: true"))
	} else {
		p.o.Logger.Info("route tracking enabled", "part", health.Path)
	}
	return <-ended
}

func (p *Paths) disable(component string, state health.State) {
	changed := p.o.Health.Set(component, state)
	if changed {
		p.o.Logger.Info("kernel component is off", "part", component, "state", state.String())
	}
}

// runObserver observes connections until ctx is canceled, retrying after each failure.
func (p *Paths) runObserver(ctx context.Context) {
	for ctx.Err() == nil {
		err := p.observe(ctx)
		if ctx.Err() != nil {
			return
		}
		p.disable(health.Observe, health.Failed(err))
		notify.Sleep(ctx, checkInterval)
	}
}

// observe observes connections until ctx is canceled or the programs stop working, and returns the cause.
func (p *Paths) observe(ctx context.Context) error {
	o, err := observe.Open(observe.Options{Cgroup: p.o.Cgroup, Logger: p.o.Logger})
	if err != nil {
		return err
	}
	defer o.Close()
	started := time.Now()
	p.started.Store(&started)
	p.observer.Store(o)
	defer p.observer.Store(nil)
	p.o.Health.Set(health.Observe, health.OK)
	p.o.Logger.Info("connection observation enabled", "part", health.Observe, "cgroup", o.Cgroup())
	ctx, stop := context.WithCancel(ctx)
	ran := make(chan struct{})
	go func() {
		defer close(ran)
		o.Run(ctx)
	}()
	defer func() { <-ran }()
	defer stop()
	tick := time.NewTicker(checkInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
		if err := o.Check(); err != nil {
			return err
		}
	}
}

// PathTo returns the path to a pod address on the given node.
func (p *Paths) PathTo(addr netip.Addr, node string) path.Path {
	isLocal := node != "" && node == p.o.Node
	if p.o.Health.Get(health.Path).IsOff() {
		var none *path.Map // a nil Map is valid and has no routes
		return none.Of(addr, isLocal)
	}
	return (*p.routes.Load()).Of(addr, isLocal)
}

// Cost estimates the round-trip time to a pod on the given node. It uses the lowest recent measurement of any port, or
// the default for the path class. A pod is unreachable if the kernel would not send packets to it, or if it is local
// and has no route.
func (p *Paths) Cost(addr netip.Addr, node string) (cost time.Duration, reachable bool) {
	return connectionCost(p.PathTo(addr, node), p.observer.Load().At(addr), time.Now())
}

// PodCost returns [Paths.Cost] for a pod's address.
func (p *Paths) PodCost(pod *nodecache.Pod) (cost time.Duration, reachable bool) {
	return p.Cost(pod.Addr, pod.Node)
}

func connectionCost(to path.Path, seen []observe.Stat, now time.Time) (cost time.Duration, reachable bool) {
	if to.Class == path.Unreachable || to.Class == path.Local && !to.Wired {
		return path.Unreachable.Cost(), false
	}
	least := time.Duration(0)
	for _, s := range seen {
		if s.RTT.Average > 0 && now.Sub(s.Last) < maxRTTAge && (least == 0 || s.RTT.Average < least) {
			least = s.RTT.Average
		}
	}
	return cmp.Or(least, to.Class.Cost()), true
}

// Describe returns a one-line description of the path to a pod on the given node.
func (p *Paths) Describe(addr netip.Addr, node string) string {
	if reason := p.o.Health.Get(health.Path).OffMessage(); reason != "" {
		return "unknown: the path component is off: " + reason
	}
	text := p.PathTo(addr, node).String()
	if cost, reachable := p.Cost(addr, node); reachable {
		text += ", RTT about " + cost.String()
	}
	return text
}

// Observer returns the connection observer, or nil while observation is off. A nil Observer is valid and reports no
// connections.
func (p *Paths) Observer() *observe.Observer { return p.observer.Load() }

// predatesObserver reports whether a pod may have connections that the observer has never seen.
func (p *Paths) predatesObserver(pod *nodecache.Pod) bool {
	const clockSkew = time.Minute // between the API server and this node
	return p.observer.Load() == nil || pod.Created.Before(p.started.Load().Add(clockSkew))
}
