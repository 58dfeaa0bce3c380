package peer

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
	"unique"

	"github.com/fingerpost/fingerpost/internal/testing/bubble"
)

// simRow is the cost of one phase of the simulation.
type simRow struct {
	phase    string
	owners   int     // new
	collects int     // made
	lasted   float64 // minutes
	calls    distribution
	sent     distribution // bytes
	// known is the time until every agent had every record, from the beginning of the phase;
	// with new owners, the longest time for one of them.
	known time.Duration
}

// String returns the cells of the row in Markdown.
func (r simRow) String() string {
	known := "-"
	if r.known > 0 {
		known = fmt.Sprintf("%.1f s", r.known.Seconds())
	}
	return fmt.Sprintf("| %s | %d | %d | %.1f, %.0f | %.1f, %.1f | %s |", r.phase, r.owners, r.collects,
		r.calls.mean/r.lasted, r.calls.most/r.lasted, r.sent.mean/1e6, r.sent.most/1e6, known)
}

// distribution is the distribution of a value over all agents.
type distribution struct {
	mean, most float64
}

// mark resets the counters.
func (c *simCluster) mark() {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, a := range c.running {
		a.calls.Store(0)
		a.bytesOut.Store(0)
	}
	for _, o := range c.list {
		o.collects.Store(0)
		o.spread.Store(0)
	}
}

// row returns what happened since mark, with these new owners.
func (c *simCluster) row(phase string, came []*simOwner, since time.Time, known time.Duration) simRow {
	c.mu.RLock()
	defer c.mu.RUnlock()
	r := simRow{phase: phase, owners: len(came), known: known, lasted: time.Since(since).Minutes()}
	for _, o := range c.list {
		r.collects += int(o.collects.Load())
	}
	for _, o := range came {
		r.known = max(r.known, time.Duration(o.spread.Load()))
	}
	for _, a := range c.running {
		r.calls.add(float64(a.calls.Load()), len(c.running))
		r.sent.add(float64(a.bytesOut.Load()), len(c.running))
	}
	return r
}

func (s *distribution) add(v float64, of int) {
	s.mean += v / float64(of)
	s.most = max(s.most, v)
}

// awaitKnown waits until every agent has every record, and returns the time since then.
func (c *simCluster) awaitKnown(t *testing.T, since time.Time) time.Duration {
	t.Helper()
	for range 20 * 60 * 5 {
		if c.missing() == 0 {
			return time.Since(since)
		}
		time.Sleep(50 * time.Millisecond)
	}
	c.describe(t)
	t.Fatalf("after %v agents still lack what %d owners serve", time.Since(since), c.missing())
	return 0
}

// describe logs which records are missing, and why.
func (c *simCluster) describe(t *testing.T) {
	owners := c.current()
	c.mu.RLock()
	agents := slices.Clone(c.running)
	c.mu.RUnlock()
	shown := 0
	for _, a := range agents {
		var lacks []*simOwner
		for _, o := range owners {
			if a.info(o.n) == nil {
				lacks = append(lacks, o)
			}
		}
		if len(lacks) == 0 || shown == 5 {
			continue
		}
		shown++
		a.x.mu.Lock()
		t.Logf("%s lacks %d owners; ready %v, %d records, %d waiting, %d partial, %d pending, %d streams", a.node, len(lacks), a.x.ready, len(a.x.records), len(a.x.notYetValid), len(a.x.withoutFiles), len(a.x.pending), len(a.x.syncs))
		for node, p := range a.x.peers {
			if p.reason != "" {
				t.Logf("  %s: %s until %v", node, p.reason, time.Until(p.backoffUntil))
			}
		}
		o := lacks[0]
		hosts, _ := a.CollectableNodes(o.key)
		t.Logf("  owner %d on %v: pending %+v", o.n, hosts, a.x.pending[unique.Make(o.key)])
		a.x.mu.Unlock()
		for _, b := range agents {
			b.x.mu.Lock()
			if r := b.x.records[unique.Make(o.key)]; r != nil && slices.Contains(hosts, b.node) {
				t.Logf("  %s has the record of %s: valid %v; knows %v", b.node, r.node, b.x.isValidLocked(r, hosts), b.info(o.n) != nil)
			}
			b.x.mu.Unlock()
		}
	}
}

// missing returns how many owners some agent does not know.
func (c *simCluster) missing() int {
	c.mu.RLock()
	defer c.mu.RUnlock()
	n, live := 0, int32(c.live.Load())
	for _, o := range c.owners {
		if o.knowing.Load() < live {
			n++
		}
	}
	return n
}

// current returns the current owners.
func (c *simCluster) current() []*simOwner {
	c.mu.RLock()
	defer c.mu.RUnlock()
	var out []*simOwner
	for _, o := range c.list {
		if c.owners[o.key] != nil {
			out = append(out, o)
		}
	}
	return out
}

// coldStart starts an agent on every node within the spread. The key of an agent is published a
// second later.
func (c *simCluster) coldStart(t *testing.T, spread time.Duration) simRow {
	c.mark()
	begun := time.Now()
	for n := range c.nodes {
		time.AfterFunc(rand.N(spread), func() {
			a := c.start(n)
			time.AfterFunc(rand.N(time.Second), func() { c.addMember(n, a.id.Fingerprint()) })
		})
	}
	time.Sleep(spread + time.Second)
	known := c.awaitKnown(t, begun)
	time.Sleep(2 * simWatch)
	if n := c.withoutFiles.Load(); n > 0 {
		t.Errorf("%d times an agent learned an owner without its descriptors", n)
	}
	return c.row("cold start", c.current(), begun, known)
}

// churn creates 100 owners in a minute, and deletes as many.
func (c *simCluster) churn(d time.Duration) []*simOwner {
	var came []*simOwner
	old := c.current()
	for end, n := time.Now().Add(d), 0; time.Now().Before(end); n++ {
		o, nodes := c.newOwner(time.Now())
		c.mu.RLock()
		nodes = slices.DeleteFunc(nodes, func(node string) bool { return c.dead[simNumber(node)] })
		c.mu.RUnlock()
		if len(nodes) == 0 {
			nodes = []string{simNode(simZones*rand.IntN(c.nodes/simZones-1) + 1)}
		}
		// Its pods become Ready one after the other.
		c.host(o, nodes[:1])
		for n := 2; n <= len(nodes); n++ {
			time.AfterFunc(time.Duration(n-1)*rand.N(400*time.Millisecond), func() {
				if len(o.hosted.Load().nodes) < n {
					c.host(o, nodes[:n])
				}
			})
		}
		came = append(came, o)
		if n < len(old) {
			c.host(old[n], nil)
		}
		time.Sleep(time.Minute / 100)
	}
	return came
}

// rollout replaces the agent on every tenth node, starting at from. The old and new agents overlap for a few seconds.
func (c *simCluster) rollout(t *testing.T, from int) time.Duration {
	begun := time.Now()
	var old, fresh []*simAgent
	for n := from; n < c.nodes; n += 10 {
		c.mu.RLock()
		a := c.agents[n]
		c.mu.RUnlock()
		b := c.start(n)
		c.addMember(n, a.id.Fingerprint(), b.id.Fingerprint())
		old, fresh = append(old, a), append(fresh, b)
	}
	known := c.awaitKnown(t, begun)
	time.Sleep(max(0, 15*time.Second-known))
	for i, a := range old {
		a.end(false, fresh[i])
		c.addMember(a.n, fresh[i].id.Fingerprint())
	}
	c.awaitKnown(t, begun)
	time.Sleep(2 * simWatch)
	return known
}

// loseZone removes every machine of a zone, and after a while their pods.
func (c *simCluster) loseZone(zone int) {
	for n := zone; n < c.nodes; n += simZones {
		c.mu.RLock()
		a := c.agents[n]
		c.mu.RUnlock()
		a.end(true, nil)
	}
	time.AfterFunc(simNotReady, func() {
		for n := zone; n < c.nodes; n += simZones {
			c.addMember(n)
		}
		for _, o := range c.current() {
			nodes := o.hosted.Load().nodes
			left := slices.DeleteFunc(slices.Clone(nodes), func(node string) bool { return simNumber(node)%simZones == zone })
			if len(left) < len(nodes) {
				c.host(o, left)
			}
		}
	})
}

func simNumber(node string) int {
	n, err := strconv.Atoi(strings.TrimSuffix(strings.TrimPrefix(node, "node-"), ".example"))
	if err != nil {
		panic(err)
	}
	return n
}

// The collector and the exchange read the changes of the directory independently.
func TestNewHostWaitsEvenIfItsCollectorSeesThePodFirst(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := newSimCluster(simSize{nodes: 2, replicas: 1})
		o, _ := c.newOwner(time.Time{})
		c.host(o, c.names[1:])
		a := c.start(0)
		defer a.end(false, nil)
		a.x.SetMembers(nil)
		time.Sleep(stableTime + hostsStableTime)

		c.host(o, c.names)
		a.version.Add(1)
		a.Consider(o.key)
		if o.collects.Load() != 0 {
			t.Error("the owner was collected at the moment when its nodes changed")
		}
		a.change(o)
		time.Sleep(hostsStableTime + tickInterval)
		if n := o.collects.Load(); n != 1 {
			t.Errorf("%d collects after the nodes became stable, want 1", n)
		}
	})
}
