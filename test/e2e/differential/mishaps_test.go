//go:build integration

package differential_test

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/xds/resources"
)

// mishap leaves a Service without endpoints for a while, although its pods keep serving. Open connections must not notice.
type mishap string

const (
	unreadyPods   mishap = "all pods fail their readiness probe"
	wrongSelector mishap = "the selector matches no pod"
	deletion      mishap = "the Service is deleted, and returns"
	recreation    mishap = "the Service is deleted, and returns with another ClusterIP"
	newLeader     mishap = "leadership moves, and the new leader fails its readiness probe"
)

func (m mishap) deletesService() bool { return m == deletion || m == recreation }

// playMishaps plays the mishaps that follow the calls of round i, which is the first after an outage of the agent. Whatever
// ended that agent also decides what happens to this one:
//
//	it was stopped   the agent is killed during the mishaps, and restarts
//	it was killed    the mishaps begin while the agent is stopped
//	it hung          nothing
func (w *world) playMishaps(events []event, i int) {
	var affected []*player
	for _, p := range w.players {
		if p.rounds[i].mishap != "" && !p.journal.hasFailed() {
			affected = append(affected, p)
		}
	}
	if len(affected) == 0 {
		return
	}
	forEach := func(f func(*player, mishap)) {
		var all sync.WaitGroup
		for _, p := range affected {
			all.Go(func() { f(p, p.rounds[i].mishap) })
		}
		all.Wait()
	}
	forEach(func(p *player, m mishap) {
		p.journal.logf("  %s", m)
		p.callOpenConnections(1)
	})
	w.moveLeadership(affected, i)

	forEach(func(p *player, m mishap) { p.primary.mishap = m })
	if events[i-1] == agentIsKilled {
		w.agent.Stop()
		w.publish(agentStops)
		w.apply(agentRestarts)
	}
	w.publish(events[i])
	forEach(func(p *player, _ mishap) { p.checkOpenConnections() })
	if events[i-1] == agentStops {
		w.agent.Kill()
		w.apply(agentRestarts)
		forEach(func(p *player, _ mishap) {
			p.journal.logf("  the agent is killed, and restarts")
			p.checkOpenConnections()
		})
	}

	forEach(func(p *player, m mishap) {
		p.journal.logf("  the Service has endpoints again")
		p.primary.mishap, p.primary.leader = "", nil
		if m == recreation {
			p.primary.recreations++
		}
	})
	w.publish(events[i])
	forEach((*player).recoverFrom)
}

// moveLeadership makes one pod of some Services the only ready one, then none, and then another.
func (w *world) moveLeadership(affected []*player, i int) {
	players := slices.DeleteFunc(slices.Clone(affected), func(p *player) bool { return p.rounds[i].mishap != newLeader })
	for _, step := range []struct {
		leader int
		mishap mishap
	}{{0, ""}, {0, newLeader}, {1, ""}} {
		for _, p := range players {
			p.primary.leader, p.primary.mishap = p.primary.ready[step.leader], step.mishap
			p.home = nil
		}
		w.publish(agentResumes)
		var all sync.WaitGroup
		for _, p := range players {
			all.Go(func() {
				if step.mishap == "" {
					p.awaitLeader()
					p.callOpenConnections(2)
					return
				}
				s := p.situation // the other pods were ready beside the first leader, so they keep their calls too
				s.balanced = false
				p.compare(p.ctx, s, call{Kind: unary})
				p.compareEgress(s)
			})
		}
		all.Wait()
	}
}

// awaitLeader waits until the sidecar knows that only the leader is ready.
func (p *player) awaitLeader() {
	for _, cl := range []*client{p.proxied, p.egress} {
		p.await("the sidecar to follow the leader", func() error {
			for i := range 10 {
				o := cl.do(p.ctx, call{Kind: unary, Key: fmt.Sprint("user-", i)})
				if o.status != succeeded || o.attempts[0].pod != p.primary.leader && !cl.wasSilent.Load() {
					return fmt.Errorf("a call ended %v", o)
				}
			}
			return nil
		})
	}
}

// callOpenConnections compares some calls on the gRPC connections of the clients.
func (p *player) callOpenConnections(calls int) {
	s := p.situation
	s.leader = p.primary.leader
	for range calls {
		p.compare(p.ctx, s, call{Kind: unary})
		p.compareEgress(s)
		time.Sleep(mishapPause)
	}
}

const mishapPause = 250 * time.Millisecond

// checkOpenConnections calls for longer than a sidecar's retries could hide a Service without endpoints. Only the open
// connections may reach its pods.
func (p *player) checkOpenConnections() {
	p.callOpenConnections(int(2 * resources.UnreadyGrace / mishapPause))
	for _, open := range []*client{p.proxied, p.egress} {
		p.await("new connections to reach none of the pods", func() error {
			cl := open.fresh()
			defer cl.close()
			o := cl.do(p.ctx, call{Kind: unary, Expires: true})
			if len(o.attempts) > 0 && o.attempts[0].pod.service == p.primary {
				return fmt.Errorf("a call to %s ended %v", cl.addresses, o)
			}
			return nil
		})
	}
}

// recoverFrom waits until the Service works as before. If it has a new address, the clients then resolve its name again.
func (p *player) recoverFrom(m mishap) {
	p.home = nil
	p.callOpenConnections(2)
	if m == recreation {
		for _, cl := range []**client{&p.direct, &p.proxied} {
			(*cl).close()
			*cl = newClient((*cl).network, p.primary, p.addresses())
		}
	}
	p.await("new connections to be accepted", func() error {
		cl := p.proxied.fresh()
		defer cl.close()
		return p.follows(cl, true)
	})
	if m == recreation {
		p.awaitRedirection()
	}
	p.settle()
}

// awaitRedirection waits until new connections to the Service go through the sidecar. One that is opened earlier is reset.
func (p *player) awaitRedirection() {
	p.await("new connections to be redirected", func() error {
		cl := p.proxied.fresh()
		defer cl.close()
		if o := cl.do(p.ctx, call{Kind: unary}); o.status != succeeded || o.attempts[0].viaKubeProxy && !p.wasEjected() {
			return fmt.Errorf("a call ended %v", o)
		}
		return nil
	})
}
