package kube

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/utils/ptr"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/agent/internal/podrelay"
	"github.com/fingerpost/fingerpost/agent/kube/internal/outage"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
)

// growthInterval is how often an agent in a small cluster recounts the agents.
const growthInterval = 5 * time.Second

// noSavedPods is checkpointed in place of relayed pods, which have no resourceVersion to resume a watch from.
var noSavedPods = nodecache.SavedPods{Line: "lean watch", Version: 1}

// leanWatch implements the relayed pod watch. It connects package podrelay to the watches and the queue of a [Cluster]:
//
//	pods of the node ─┐
//	pods of agents ───┼─▶ podrelay.Watch ─┐ one at a time
//	relays ───────────┘                   ├─▶ queue of pods ─▶ Store ─▶ podrelay.Server
//	all pods ─────────────────────────────┘
//
// In a small cluster, only the cluster-wide pod watch runs.
type leanWatch struct {
	cluster      *Cluster
	namespace    string // the agents' namespace
	minAgents    int
	watch        *podrelay.Watch
	server       *podrelay.Server
	node, agents *resourceWatch
	isStarted    atomic.Bool // the fields above are in use
	watchesAll   atomic.Bool

	// ctx is Cluster.Run's context. It is set before any watch starts.
	ctx context.Context
	// The run goroutine owns the fields below.
	resume  *resumption // nil once the store has pods
	stopAll func()
}

// EnableLeanWatch enables the relayed pod watch: with at least minAgents agents, the source receives the pods of other
// nodes from other agents. pod is this agent's pod. The returned server relays pods to other agents. Call it before
// Run. It is intended only for package agent.
func (c *Cluster) EnableLeanWatch(pod nodecache.Name, minAgents int, dial podrelay.Dial) *podrelay.Server {
	l := &leanWatch{cluster: c, namespace: pod.Namespace, minAgents: minAgents}
	l.watch = podrelay.NewWatch(podrelay.Options{
		Node: c.store.node, Pod: pod, Release: c.userAgent, MinAgents: minAgents, Source: l, Dial: dial, Logger: c.log,
	})
	l.server = podrelay.NewServer(podrelay.ServerOptions{Release: c.userAgent, WatchesAll: l.watchesAll.Load, IsCurrent: l.canRelay, List: l.list})
	l.agents, l.node = l.newDirectWatch("agent pods"), l.newDirectWatch("pods on this node")
	l.agents.namespace = pod.Namespace
	l.node.selector = fields.AndSelectors(
		fields.OneTermEqualSelector("spec.nodeName", c.store.node), fields.OneTermNotEqualSelector("metadata.namespace", pod.Namespace),
	).String()
	c.lean = l
	return l.server
}

// newDirectWatch returns a watch for pods that come directly from the API server rather than from relays.
func (l *leanWatch) newDirectWatch(description string) *resourceWatch {
	var held sync.Map // *podrecord.Pod by name
	names := func() (names []nodecache.Name) {
		for name := range held.Range {
			names = append(names, name.(nodecache.Name))
		}
		return names
	}
	w := l.cluster.newResourceWatch("pods", l.cluster.pods.client, names, func(name nodecache.Name, ch change) {
		value, _ := held.Load(name)
		old, _ := value.(*podrecord.Pod)
		pod, _ := ch.object.(*podrecord.Pod)
		switch {
		case pod != nil:
			held.Store(name, pod)
		case old == nil, len(ch.deletedUIDs) > 0 && !slices.Contains(ch.deletedUIDs, old.UID):
			return
		default:
			held.Delete(name)
		}
		l.cluster.store.agents.update(old, pod) // relays must be reachable before the store has any pods
		l.watch.SetDirect(l.ctx, name, pod)
	})
	w.health.resource = description
	return w
}

// hasStarted reports whether the cluster is large, or was. It is false for a nil leanWatch.
func (l *leanWatch) hasStarted() bool { return l != nil && l.isStarted.Load() }

// isAttached reports whether the store has pods from relays. It is false for a nil leanWatch.
func (l *leanWatch) isAttached() bool { return l != nil && l.watch.State().IsAttached }

// isRelay is false for a nil leanWatch.
func (l *leanWatch) isRelay() bool { return l != nil && l.watch.State().Role == podrelay.RoleRelay }

// isClusterLarge reports whether the agents' namespace has at least minAgents pods. It fetches only one pod, along with
// the remaining count. It returns false for a nil leanWatch.
func (l *leanWatch) isClusterLarge(ctx context.Context) bool {
	if l == nil || l.minAgents == 0 {
		return l != nil
	}
	c, pods := l.cluster, 0
	count := func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, versionTimeout)
		defer cancel()
		list, err := c.pods.client.Get().MaxRetries(0).Namespace(l.namespace).Resource("pods").Param("limit", "1").Do(ctx).Get()
		if err != nil {
			return err
		}
		m, err := meta.ListAccessor(list)
		if err == nil {
			pods = meta.LenList(list) + int(ptr.Deref(m.GetRemainingItemCount(), 0))
		}
		return err
	}
	// Retry, so that an overloaded API server is not sent a full pod list instead.
	for pause := new(outage.Pause); c.outage.Pause(ctx, pause) == nil; {
		err := c.outage.Retry(ctx, c.pods.health.setError, count)
		if !apierrors.IsTooManyRequests(err) && !apierrors.IsInternalError(err) {
			break
		}
		c.pods.health.setError(err)
	}
	return pods >= l.minAgents
}

// run fills the store with pods until ctx is done.
func (l *leanWatch) run(ctx context.Context, isLarge bool, resume *resumption) {
	c := l.cluster
	l.ctx, l.resume = ctx, resume
	defer l.StopWatchOfAll()
	if !isLarge {
		l.StartWatchOfAll()
		for !notify.IsClosed(c.podsCurrent) || len(c.store.InNamespace(l.namespace)) < l.minAgents {
			if outage.Sleep(ctx, growthInterval) != nil {
				return
			}
		}
	}
	var watches sync.WaitGroup
	defer watches.Wait()
	for _, w := range []*resourceWatch{l.node, l.agents} {
		w.health.startList()
		watches.Go(func() { c.runReflector(ctx, w.newReflectorStore(), func(error) {}) })
	}
	listed := make(chan struct{})
	watches.Go(func() {
		if waitSynced(ctx, l.node, l.agents) {
			close(listed)
		}
	})
	l.isStarted.Store(true)
	l.watch.Run(ctx, listed)
}

// IsConnected implements [podrelay.Source].
func (l *leanWatch) IsConnected() bool {
	return l.node.health.isCurrent() && l.agents.health.isCurrent()
}

// StartWatchOfAll implements [podrelay.Source].
func (l *leanWatch) StartWatchOfAll() {
	if l.watchesAll.Load() {
		return
	}
	l.cluster.pods.health.startList()
	l.watchesAll.Store(true)
	ctx, cancel := context.WithCancel(l.ctx)
	resume, done := l.resume, make(chan struct{})
	go func() {
		defer close(done)
		l.cluster.watchAllPods(ctx, resume)
	}()
	l.resume, l.stopAll = nil, func() { cancel(); <-done }
}

// StopWatchOfAll implements [podrelay.Source].
func (l *leanWatch) StopWatchOfAll() {
	if l.watchesAll.Swap(false) {
		l.stopAll()
		l.cluster.pods.health.reset()
	}
}

// Replace implements [podrelay.Source].
func (l *leanWatch) Replace(pods []*podrecord.Pod) {
	l.resume = nil
	l.cluster.setPodsVersion("0") // relayed pods have no resourceVersion
	l.cluster.pods.health.reset()
	l.cluster.replacePods(asObjects(pods))
	l.cluster.scheduleSynced(true)
}

// Apply implements [podrelay.Source].
func (l *leanWatch) Apply(c podrelay.Changes) {
	for _, p := range c.Pods {
		l.cluster.pods.queue.upsert(p)
	}
	for _, name := range c.Deleted {
		l.cluster.pods.queue.removeAny(name)
	}
}

// canRelay reports whether the store has all pods from the API server, and is up to date.
func (l *leanWatch) canRelay() bool {
	return l.watchesAll.Load() && l.cluster.pods.health.isCurrent() && notify.IsClosed(l.cluster.podsCurrent)
}

func (l *leanWatch) list(ctx context.Context) ([]*podrecord.Pod, error) {
	if err := l.cluster.pods.queue.waitApplied(ctx); err != nil {
		return nil, err
	}
	return l.cluster.store.records(), nil
}

// describe fills in the status of the relayed pod watch, and returns the pod watches that must be up to date.
func (l *leanWatch) describe(st *Status) []*resourceWatch {
	state := l.watch.State()
	st.PodWatch = PodWatch{Role: string(state.Role), Relays: state.Relays, Streams: l.server.Streams(), Error: state.Error}
	for _, w := range []*resourceWatch{l.node, l.agents, l.cluster.pods} {
		_, err := w.health.staleSince()
		st.PodWatch.Error = cmp.Or(st.PodWatch.Error, err)
	}
	switch {
	case l.watchesAll.Load() && !state.IsAttached:
		return []*resourceWatch{l.cluster.pods}
	case !l.IsConnected():
		return []*resourceWatch{l.node, l.agents}
	case state.Error != "":
		st.setStale(state.Since, "pods on other nodes: "+state.Error)
	case !st.Synced && !state.IsAttached:
		return []*resourceWatch{l.cluster.pods} // reports that the source is not synced
	}
	return nil
}
