package peer

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/collect"
	"github.com/fingerpost/fingerpost/nodecache"
)

// This file has the directory and the collector of a simulated agent.

// change adds a change to the subscription.
func (a *simAgent) change(o *simOwner) {
	a.mu.Lock()
	a.changed = append(a.changed, int32(o.n))
	a.mu.Unlock()
	select {
	case a.feed <- struct{}{}:
	default:
	}
}

// Changes implements [Directory].
func (a *simAgent) Changes() Subscription { return &simFeed{a: a} }

type simFeed struct {
	a       *simAgent
	changed []int32 // taken from the agent, and not yet returned
	key     [1]nodecache.OwnerKey
}

// Next returns one owner at a time, which needs no memory.
func (f *simFeed) Next(ctx context.Context) ([]nodecache.OwnerKey, error) {
	a := f.a
	for len(f.changed) == 0 {
		select {
		case <-a.feed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		a.mu.Lock()
		f.changed, a.changed = a.changed, nil
		a.mu.Unlock()
	}
	a.c.mu.RLock()
	defer a.c.mu.RUnlock()
	f.key[0], f.changed = a.c.list[f.changed[0]].key, f.changed[1:]
	return f.key[:], nil
}

func (f *simFeed) Close() {}

// seen returns the owner and its hosts as the agent sees them.
func (a *simAgent) seen(key nodecache.OwnerKey) (*simOwner, *simHosts) {
	o := a.c.owner(key)
	h := o.hosted.Load()
	for h.version > a.version.Load() {
		h = h.prev
	}
	if len(h.nodes) == 0 {
		return nil, nil
	}
	return o, h
}

// CollectableNodes implements [Directory].
func (a *simAgent) CollectableNodes(key nodecache.OwnerKey) ([]string, bool) {
	o, h := a.seen(key)
	if o == nil {
		return nil, false
	}
	return h.nodes, true
}

// CollectResult implements [Directory].
func (a *simAgent) CollectResult(key nodecache.OwnerKey) nodecache.CollectResult {
	o, _ := a.seen(key)
	if o == nil {
		return nodecache.CollectResult{}
	}
	l := nodecache.CollectResult{Generation: 1, Namespace: "prod", Info: a.info(o.n)}
	if l.Info != nil {
		l.Knowledge = nodecache.Known
	}
	return l
}

func (a *simAgent) info(n int) *nodecache.Info {
	a.mu.Lock()
	defer a.mu.Unlock()
	if n >= len(a.infos) {
		return nil
	}
	return a.infos[n]
}

// learn sets the info of an owner.
func (a *simAgent) learn(o *simOwner, info *nodecache.Info) {
	a.mu.Lock()
	if a.ctx.Err() != nil {
		a.mu.Unlock()
		return
	}
	for len(a.infos) <= o.n {
		a.infos = append(a.infos, nil)
	}
	first := a.infos[o.n] == nil
	a.infos[o.n] = info
	a.mu.Unlock()
	if first && int64(o.knowing.Add(1)) == a.c.live.Load() && !o.at.IsZero() {
		o.spread.Store(int64(time.Since(o.at)))
	}
	a.change(o)
}

// CommitFromPeer implements [Directory], as nodecache does.
func (a *simAgent) CommitFromPeer(key nodecache.OwnerKey, node string, info *nodecache.Info) error {
	o, h := a.seen(key)
	if o == nil {
		return nodecache.ErrStale
	}
	if !slices.Contains(h.nodes, node) {
		return nodecache.ErrNotHosted
	}
	if was := a.info(o.n); was != nil && !info.Collected.After(was.Collected) {
		return nodecache.ErrOlder
	}
	if len(info.Ports) != 1 || info.Ports[0].Hash != a.c.infos[o.program].Ports[0].Hash {
		panic("learned something else than what was collected")
	}
	if !slices.Equal(info.Ports[0].Files, a.c.infos[o.program].Ports[0].Files) {
		a.c.withoutFiles.Add(1)
	} else if c := o.learned.Load(); c != nil && c.Collected.Equal(info.Collected) && c.Pod == info.Pod {
		info = c
	} else {
		o.learned.Store(info)
	}
	a.learn(o, info)
	return nil
}

// FailFromPeer implements [Directory]. No collect fails here.
func (a *simAgent) FailFromPeer(nodecache.OwnerKey, string, nodecache.Failure) error {
	panic("a collect failed")
}

// Consider implements [Collector]. Like the real collector, it collects an owner without a result if this agent is
// responsible.
func (a *simAgent) Consider(keys ...nodecache.OwnerKey) {
	for _, key := range keys {
		o, h := a.seen(key)
		if o == nil || a.info(o.n) != nil || !slices.Contains(h.nodes, a.node) {
			continue
		}
		if a.x.Place(h.view) != collect.OwnNode {
			continue
		}
		a.mu.Lock()
		busy := a.collecting[o.n]
		a.collecting[o.n] = true
		a.mu.Unlock()
		if busy {
			continue
		}
		o.collects.Add(1)
		time.AfterFunc(simCollectLeast+rand.N(simCollectMost-simCollectLeast), func() {
			a.mu.Lock()
			delete(a.collecting, o.n)
			a.mu.Unlock()
			info := *a.c.infos[o.program]
			info.Origin, info.Collected, info.Pod = nodecache.OriginSelf, time.Now(), "prod/"+o.hosted.Load().view.Name
			a.learn(o, &info)
		})
	}
}

// Retain implements [Network]; connections cost nothing here.
func (a *simAgent) Retain([]Member) {}
