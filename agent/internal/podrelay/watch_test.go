package podrelay

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
)

func TestOnlyRelaysListAllPodsWhenAClusterStarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 20, 0)
		if lists := c.count(&c.lists); lists != minRelays || len(c.inRole(RoleLean)) != 20-minRelays {
			t.Errorf("%d lists, %d lean agents", lists, len(c.inRole(RoleLean)))
		}
		for _, a := range c.inRole(RoleLean) {
			if s := a.watch.State(); len(s.Relays) != voterCount || s.Error != "" {
				t.Errorf("%+v", s)
			}
		}
	})
}

func TestOneFaultyRelayChangesNoPodAndIsReplaced(t *testing.T) {
	for name, fault := range map[string]func(*cluster, *agent){
		"dies":         (*cluster).kill,
		"falls silent": func(c *cluster, a *agent) { c.do(func() { a.isSilent = true }) },
		"falls behind": func(c *cluster, a *agent) { c.do(func() { a.isFrozen = true }) },
		"is stale":     func(c *cluster, a *agent) { c.do(func() { a.isFrozen, a.isStale = true, true }) },
		"lies": func(c *cluster, a *agent) {
			c.do(func() {
				a.isFrozen = true
				for _, p := range []*podrecord.Pod{appPod(1, a.pod.Node, "203.0.113.1"), appPod(500, a.pod.Node, "203.0.113.1")} {
					a.write(p.Key(), p)
				}
				a.write(appPod(2, "", "").Key(), nil)
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 10, 0)
				time.Sleep(5 * time.Minute) // all agents have their preferred relays
				faulty := c.inRole(RoleRelay)[0]
				fault(c, faulty)
				for i := range 62 {
					c.put(appPod(10, "far", fmt.Sprint("192.0.2.", i)))
					c.checkAfter(time.Millisecond)
					time.Sleep(time.Second)
				}
				for _, a := range c.inRole(RoleLean) {
					if relays := a.watch.State().Relays; len(relays) != voterCount || slices.Contains(relays, faulty.pod.Node) {
						t.Errorf("%s was not replaced: %v", faulty.pod.Node, relays)
					}
					c.kill(a) // an agent that starts has no earlier decision
					c.start(a.pod)
				}
				c.checkAfter(3 * time.Second)
				if lists := c.count(&c.lists); lists != minRelays {
					t.Errorf("%d lists", lists)
				}
			})
		})
	}
}

func TestRelaysHaveNoVoteOnAgentsAndOnPodsOfTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, minRelays+1, 0)
		victim := c.inRole(RoleLean)[0]
		own := appPod(500, victim.pod.Node, "192.0.2.1")
		c.put(own)
		for _, a := range c.inRole(RoleRelay) {
			c.do(func() {
				a.isFrozen = true
				for _, p := range []*podrecord.Pod{appPod(500, "far", "203.0.113.1"), appPod(501, own.Node, "203.0.113.1"), agentPod(99, "1")} {
					a.write(p.Key(), p)
				}
			})
		}
		c.checkAfter(time.Second)
	})
}

func TestAgentWithoutRelaysWatchesAllPodsUntilTheyReturn(t *testing.T) {
	for reason, fault := range map[string]func(*cluster, *agent){
		"1 of the 2 required relays":   (*cluster).kill,
		"disagree, and no third relay": func(c *cluster, a *agent) { c.do(func() { a.isFrozen = true }) },
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, minRelays+1, 0)
			relays, lean := c.inRole(RoleRelay), c.inRole(RoleLean)[0]
			c.kill(relays[0])
			c.kill(relays[1])
			fault(c, relays[2])
			c.put(appPod(500, "far", "192.0.2.1"))
			time.Sleep(minFallbackDelay / 2)
			if s := lean.watch.State(); s.Role != RoleLean || !strings.Contains(s.Error, reason) || !strings.Contains(s.Error, "connection refused") {
				t.Errorf("want %q: %+v", reason, s)
			}
			c.checkAfter(minFallbackDelay)
			if s := lean.watch.State(); s.Role != RoleFallback {
				t.Errorf("%+v", s)
			}
			c.start(relays[0].pod)
			time.Sleep(3 * maxBackoff)
			c.put(appPod(501, "far", "192.0.2.1"))
			c.checkAfter(time.Millisecond)
			if s := lean.watch.State(); s.Role != RoleLean || !s.IsAttached || s.Error != "" || c.count(&lean.wrong) > 0 {
				t.Errorf("%+v; %d pods were missing", s, c.count(&lean.wrong))
			}
		})
	}
}

func TestAgentBehindAFirewallGetsItsPods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, minRelays+1, 0)
		c.do(func() { c.isWalled = true })
		lean := c.inRole(RoleLean)[0]
		c.kill(lean)
		c.start(lean.pod)
		c.checkAfter(minFallbackDelay + 3*time.Second)
	})
}

func TestOutageOfTheAPIServerCostsNoList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 10, 0)
		time.Sleep(5 * time.Minute) // all agents have their preferred relays
		c.do(func() { c.isDown, c.lists, c.relayed = true, 0, 0 })
		c.checkAfter(2 * time.Minute)
		if s := c.inRole(RoleLean)[0].watch.State(); time.Since(s.Since) < 2*time.Minute || !strings.Contains(s.Error, "up to date") {
			t.Errorf("%+v", s)
		}
		c.do(func() { c.isDown = false })
		c.put(appPod(1, "far", "192.0.2.2"))
		c.checkAfter(time.Millisecond)
		c.checkAfter(time.Minute)
		if lists, relayed := c.count(&c.lists), c.count(&c.relayed); lists+relayed > 0 {
			t.Errorf("%d lists of the API server, %d of relays", lists, relayed)
		}
	})
}

func TestThreeRelaysSendThePodsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, minRelays+1, 0)
		lean := c.inRole(RoleLean)[0]
		c.kill(lean)
		for i := range 1000 {
			c.put(appPod(i, "far", "192.0.2.1"))
		}
		c.checkAfter(time.Second)
		c.do(func() { c.bytes = 0 })
		c.start(lean.pod)
		c.checkAfter(time.Second)
		if sent, all := c.count(&c.bytes), len(podrecord.Encode(slices.Collect(maps.Values(c.pods)))); sent > all*3/2 {
			t.Errorf("%d bytes, where all pods have %d", sent, all)
		}
	})
}

func TestRelayThatFailsAgainAndAgainCausesFewLists(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, minRelays+1, 0)
		time.Sleep(5 * time.Minute)
		relay := c.agents[c.inRole(RoleLean)[0].watch.State().Relays[0]]
		c.do(func() { c.relayed = 0 })
		for range 100 {
			c.kill(relay)
			relay = c.start(relay.pod)
			c.checkAfter(3 * time.Second)
		}
		if n := c.count(&c.relayed); n > 10 {
			t.Errorf("%d lists", n)
		}
	})
}

func TestRelaysOnNotReadyNodesAreTriedLast(t *testing.T) {
	var pods []*podrecord.Pod
	for i := range 1000 {
		p := agentPod(i, "1")
		p.NodeNotReady = i%2 == 1
		pods = append(pods, p)
	}
	tried := elect(pods[0], slices.Values(pods)).relays
	if len(tried) != maxTried || slices.ContainsFunc(pods, func(p *podrecord.Pod) bool { return p.NodeNotReady && slices.Contains(tried, p.Node) }) {
		t.Errorf("tried: %v", tried)
	}
}

func TestRolloutOfAnotherReleaseNeedsNoFallback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const agents = 20
		c := newCluster(t, agents, 0)
		for i := range agents {
			old := c.agents[nodeName(i)]
			c.put(agentPod(i, "2"))
			time.Sleep(time.Second)
			c.kill(old)
			c.set(old.pod.Key(), nil)
			c.start(agentPod(i, "2"))
			c.put(appPod(1, "far", fmt.Sprint("192.0.2.", i)))
			c.checkAfter(2 * minFallbackDelay)
			if fallbacks, relays := len(c.inRole(RoleFallback)), len(c.inRole(RoleRelay)); fallbacks > 0 || relays > 2*minRelays || c.count(&old.wrong) > 0 {
				t.Fatalf("after %d agents: %d fallbacks, %d relays, %d pods were missing", i, fallbacks, relays, c.count(&old.wrong))
			}
		}
	})
}

func TestRelayOfAnotherReleaseIsNotUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, minRelays+1, 0)
		w := NewWatch(Options{Release: "2", Dial: c.inRole(RoleLean)[0].dial})
		err := w.receivePods(t.Context(), &relay{node: c.inRole(RoleRelay)[0].pod.Node})
		if want := `the relay runs "1", but this agent runs "2"`; err.Error() != want {
			t.Errorf("%v, want %s", err, want)
		}
	})
}

func TestSizeOfTheClusterChoosesTheWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 9, 10)
		check := func(lean int) {
			t.Helper()
			c.put(appPod(1, "far", fmt.Sprint("192.0.2.", len(c.agents))))
			c.checkAfter(5 * time.Second)
			if got := len(c.inRole(RoleLean)); got != lean {
				t.Errorf("%d of %d agents are lean, want %d", got, len(c.agents), lean)
			}
		}
		check(0)
		c.put(agentPod(9, "1"))
		c.start(agentPod(9, "1"))
		check(10 - minRelays)
		for i, lean := range []int{9 - minRelays, 0} {
			c.kill(c.agents[nodeName(i)])
			c.set(agentPod(i, "1").Key(), nil)
			check(lean)
		}
	})
}

func TestCallerThatDoesNotReadLosesItsStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, minRelays, 0)
		from, to := c.agents[nodeName(0)], c.agents[nodeName(1)]
		var last ClientStream
		for range maxNodeStreams + 1 {
			last, _ = from.dial(t.Context(), to.pod.Node)
			synctest.Wait()
		}
		if _, err := last.Recv(); status.Code(err) != codes.ResourceExhausted {
			t.Errorf("one stream too many: %v", err)
		}
		time.Sleep(stallTimeout + time.Second)
		if n := to.server.Streams(); n > 0 {
			t.Errorf("%d streams", n)
		}
	})
}

// Names move between nodes, as those of a StatefulSet do, while agents die, leave and return.
func TestRandomHistoriesEndWithThePodsOfTheCluster(t *testing.T) {
	for seed := range uint64(4) {
		synctest.Test(t, func(t *testing.T) {
			const agents = 8
			c, r := newCluster(t, agents, 0), testseed.Rand(seed, 0)
			for range 300 {
				i := r.IntN(agents)
				pod, a := appPod(r.IntN(5), nodeName(r.IntN(agents+1)), fmt.Sprint("192.0.2.", r.IntN(3))), c.agents[nodeName(i)]
				switch n := r.IntN(20); {
				case a == nil && n < 6:
					c.put(agentPod(i, "1"))
					c.start(agentPod(i, "1"))
				case a != nil && n < 2:
					if c.kill(a); n == 0 {
						c.set(a.pod.Key(), nil)
					}
				case n < 8:
					c.set(pod.Key(), nil)
				case n < 16:
					c.put(pod)
				case n < 19:
					time.Sleep(time.Duration(r.Int64N(int64(2 * time.Second))))
				default:
					c.checkAfter(2 * minFallbackDelay)
				}
			}
			c.checkAfter(2 * minFallbackDelay)
		})
	}
}

func TestFiveThousandAgentsShareTheirRelaysEvenly(t *testing.T) {
	var pods, relays []*podrecord.Pod
	byNode := map[string]*podrecord.Pod{}
	for i := range 5000 {
		pods = append(pods, agentPod(i, "1"))
		byNode[nodeName(i)] = pods[i]
	}
	for _, node := range electRelays(slices.Collect(maps.Keys(byNode))) {
		relays = append(relays, byNode[node])
	}
	streams := map[string]int{}
	for _, p := range pods {
		for _, node := range elect(p, slices.Values(relays)).relays[:voterCount] {
			streams[node]++
		}
	}
	most := slices.Max(slices.Collect(maps.Values(streams)))
	t.Logf("%d relays, with %d streams at most", len(relays), most)
	if len(relays) < 120 || len(relays) > 190 || most > 150 {
		t.Fail()
	}
}
