package findings

import (
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/balance"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// Share replaces this node's findings for a pool. They must be based only on the reports of authenticated sidecars. It
// does not block.
func (g *Gossip) Share(pool resources.PoolID, findings []balance.Finding) {
	reasons := make(map[string]string, len(findings))
	for _, f := range findings {
		reasons[f.Member] = f.Reason
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inbox[pool] = reasons
	notify.Wake(g.wake)
}

// takeOwn announces the findings that were passed to Share.
func (g *Gossip) takeOwn(now time.Time) {
	g.mu.Lock()
	inbox := g.inbox
	g.inbox = map[resources.PoolID]map[string]string{}
	g.mu.Unlock()
	for pool, reasons := range inbox {
		for member := range g.own[pool] {
			if _, ok := reasons[member]; !ok {
				reasons[member] = ""
			}
		}
		g.own[pool] = reasons
		g.announce(pool, now)
	}
}

// announce signs this node's findings for a pool that are new, changed, withdrawn or due for renewal. A finding that
// the table does not take is tried again at the next tick.
func (g *Gossip) announce(pool resources.PoolID, now time.Time) {
	for member, reason := range g.own[pool] {
		f := &finding{key: key{subject{pool, member}, g.o.Node}, reason: reason, time: now.UnixMilli()}
		old := g.table.get(f.key)
		if old != nil {
			f.time = max(f.time, old.time+1)
		}
		if old != nil && !old.isWithdrawal() {
			if age := now.Sub(old.arrived); age < minLifetime || reason == old.reason && age < renewInterval {
				continue
			}
		}
		if g.check(f, now) == accepted && f.sign(g.o.Sign) {
			g.count(signedHere)
			g.hold(f, now)
		}
		if f.isWithdrawal() {
			delete(g.own[pool], member)
		}
	}
	if len(g.own[pool]) == 0 {
		delete(g.own, pool)
	}
}
