package kernel

import (
	"cmp"
	"context"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/fingerpost/fingerpost/bpf/observe"
	"github.com/fingerpost/fingerpost/bpf/path"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
)

// maxRTTAge is how long a measured round trip counts more than what is usual.
const maxRTTAge = 10 * time.Minute

// Paths is what this node knows of the network paths to pods: the kernel's routes (part
// path), and what became of connections (part observe). All methods are safe for
// concurrent use.
type Paths struct {
	o        Options
	routes   *path.Map // nil: they could not be opened
	observer atomic.Pointer[observe.Observer]
}

// NewPaths returns paths that know routes. Run adds connections.
func NewPaths(o Options) *Paths {
	p := &Paths{o: o}
	o.Health.Set(health.Observe, health.Off(health.Starting, "it has just started"))
	routes, err := path.Open(path.Options{})
	if err != nil {
		o.Health.Set(health.Path, health.Failed(err))
		return p
	}
	o.Health.Set(health.Path, health.OK)
	p.routes = routes
	return p
}

// Close frees what the paths have of the kernel.
func (p *Paths) Close() {
	if p.routes != nil {
		p.routes.Close()
	}
}

// Run follows changes of routes and, if observe is set, connections until ctx ends. A
// channel that is closed tells that the store is complete; then ownPod returns the pod of
// this agent, nil if it is not known.
func (p *Paths) Run(ctx context.Context, observe bool, synced <-chan struct{}, ownPod func() *nodecache.Pod) {
	observed := make(chan struct{})
	go func() {
		defer close(observed)
		if observe {
			p.runObserver(ctx)
		} else {
			p.disable(health.Observe, health.Off(health.Disabled, "switched off (--observe=false)"))
		}
	}()
	defer func() { <-observed }()
	if p.routes == nil {
		p.disable(health.Path, p.o.Health.Get(health.Path))
		return
	}
	followed := make(chan error, 1)
	go func() { followed <- p.routes.Run(ctx) }()
	select {
	case <-synced:
		if own := ownPod(); own != nil && !own.HostNetwork {
			p.disable(health.Path, health.Off(health.Error, "the agent's pod has a network of its own, whose routes are not the node's; set hostNetwork: true"))
		} else {
			p.o.Logger.Info("paths to pods are known", "part", health.Path)
		}
	case <-ctx.Done():
	}
	if err := <-followed; err != nil {
		p.disable(health.Path, health.Off(health.Error, "the kernel does not say any more what changes: "+err.Error()))
	}
}

func (p *Paths) disable(component string, state health.State) {
	p.o.Health.Set(component, state)
	p.o.Logger.Info("a part that depends on the node's kernel is off", "part", component, "state", state.String())
}

// runObserver observes connections until ctx ends, whenever the node allows it.
func (p *Paths) runObserver(ctx context.Context) {
	for ctx.Err() == nil {
		err := p.observe(ctx)
		if ctx.Err() != nil {
			return
		}
		if state := health.Failed(err); state != p.o.Health.Get(health.Observe) {
			p.disable(health.Observe, state)
		}
		notify.Sleep(ctx, checkInterval)
	}
}

// observe observes connections until ctx ends, or until the node does not allow it any
// more, and returns why.
func (p *Paths) observe(ctx context.Context) error {
	o, err := observe.Open(observe.Options{Cgroup: p.o.Cgroup, Logger: p.o.Logger})
	if err != nil {
		return err
	}
	defer o.Close()
	p.observer.Store(o)
	defer p.observer.Store(nil)
	p.o.Health.Set(health.Observe, health.OK)
	p.o.Logger.Info("connections are observed", "part", health.Observe, "cgroup", o.Cgroup())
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

// PathTo returns the path to an address of a pod of a node.
func (p *Paths) PathTo(addr netip.Addr, node string) path.Path {
	routes := p.routes
	if p.o.Health.Get(health.Path).IsOff() {
		routes = nil // knows no path
	}
	return routes.Of(addr, node != "" && node == p.o.Node)
}

// Cost returns how long a connection to a pod of a node takes: the round trip that was
// measured lately, of the port that answers first, else what is usual for such a path. A
// pod is not reachable if the kernel would not send to it, or if it is of this node and no
// route leads to it.
func (p *Paths) Cost(addr netip.Addr, node string) (cost time.Duration, reachable bool) {
	return connectionCost(p.PathTo(addr, node), p.observer.Load().At(addr), time.Now())
}

// PodCost is Cost for the address of a pod.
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

// Describe says in one line what is known of the path to a pod of a node.
func (p *Paths) Describe(addr netip.Addr, node string) string {
	if reason := p.o.Health.Get(health.Path).OffMessage(); reason != "" {
		return "not known: part path is off: " + reason
	}
	text := p.PathTo(addr, node).String()
	if cost, reachable := p.Cost(addr, node); reachable {
		text += ", takes about " + cost.String()
	}
	return text
}

// Observer returns what observes connections, nil while none are observed. A nil Observer
// has seen none.
func (p *Paths) Observer() *observe.Observer { return p.observer.Load() }
