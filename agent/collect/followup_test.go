package collect

import (
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/nodecache"
)

const markedPort, tentativePort = 50051, 9000

func podWithTentativePort(isAlsoMarked bool) *nodecache.Pod {
	p := testPod("a", "o", "192.0.2.1")
	if p.Suggested = []uint16{tentativePort}; !isAlsoMarked {
		p.Hints = nil
	}
	return p
}

func failing(class Class) fakePort {
	return func(_ netip.AddrPort, opened func()) (Result, error) {
		opened()
		return Result{}, &Failure{Class: class}
	}
}

func responding(state nodecache.PortState, unsure bool) fakePort {
	return func(addr netip.AddrPort, opened func()) (Result, error) {
		opened()
		return Result{PortInfo: nodecache.PortInfo{Port: addr.Port(), State: state}, Unsure: unsure}, nil
	}
}

func TestTentativePortsNeverFailACollection(t *testing.T) {
	for _, tc := range []struct {
		name    string
		port    fakePort
		state   nodecache.PortState
		queries [2]int32 // after 50 and 80 minutes
	}{
		{"gRPC", serving, nodecache.PortServes, [2]int32{1, 2}},
		{"no reflection", responding(nodecache.PortNoReflection, false), nodecache.PortNoReflection, [2]int32{1, 2}},
		{"another protocol", responding(nodecache.PortNotGRPC, false), nodecache.PortNotGRPC, [2]int32{1, 1}},
		{"closes the connection", responding(nodecache.PortTLS, true), nodecache.PortTLS, [2]int32{2, 2}},
		{"silent", failing(Silent), nodecache.PortSilent, [2]int32{3, 4}},
		{"overloaded", failing(Deadline), "", [2]int32{1, 2}},
		{"closed", refuseConnection, "", [2]int32{3, 4}},
	} {
		for _, isAlsoMarked := range []bool{false, true} {
			var queries atomic.Int32
			answer := func(addr netip.AddrPort, opened func()) (Result, error) {
				if addr.Port() == markedPort {
					return serving(addr, opened)
				}
				queries.Add(1)
				return tc.port(addr, opened)
			}
			runWithFakeTime(t, Options{}, schedule.Options{}, answer, func(b *collectorTest) {
				pod := podWithTentativePort(isAlsoMarked)
				b.dir.UpsertPod(pod)
				for i, d := range []time.Duration{50 * time.Minute, 30 * time.Minute} {
					b.connectionsAfter(d)
					o := b.dir.Owner(pod.Owner)
					_, failed := b.LastFailure(o.Key)
					state, why := o.PortState(pod, tentativePort), o.WhyUnknown("c.D")
					if failed || !o.Knowledge.IsFinal() || why != "" || state != tc.state || queries.Load() != tc.queries[i] {
						t.Errorf("%s, with a marked port %v: failed %v, %s, unknown because %q, state %q, %d queries",
							tc.name, isAlsoMarked, failed, o.Knowledge, why, state, queries.Load())
					}
				}
			})
		}
	}
}

func TestMarkedPortsDoNotWaitForTentativePorts(t *testing.T) {
	var release chan struct{}
	answer := func(addr netip.AddrPort, opened func()) (Result, error) {
		if addr.Port() == tentativePort {
			<-release
		}
		return serving(addr, opened)
	}
	runWithFakeTime(t, Options{}, schedule.Options{}, answer, func(b *collectorTest) {
		release = make(chan struct{}) // in the bubble
		key := b.dir.UpsertPod(podWithTentativePort(true)).Key
		b.connectionsAfter(time.Second)
		if o := b.dir.Owner(key); o.Knowledge != nodecache.Known {
			t.Errorf("during the query of the tentative port, the owner is %s", o.Knowledge)
		}
		close(release)
		b.connectionsAfter(time.Second)
		o := b.dir.Owner(key)
		if ports := o.Ports("a.B"); !slices.Equal(ports, []uint16{tentativePort, markedPort}) {
			t.Errorf("the service is on ports %v", ports)
		}
		if to := o.Targets("a.B")[0].Addr; to.Port() != markedPort {
			t.Errorf("calls go to %s, want the marked port", to)
		}
	})
}

func TestRecollectQueriesATentativePortAgain(t *testing.T) {
	var isGRPC atomic.Bool
	answer := func(addr netip.AddrPort, opened func()) (Result, error) {
		if isGRPC.Load() {
			return serving(addr, opened)
		}
		return responding(nodecache.PortNotGRPC, false)(addr, opened)
	}
	runWithFakeTime(t, Options{}, schedule.Options{}, answer, func(b *collectorTest) {
		key := b.dir.UpsertPod(podWithTentativePort(false)).Key
		b.connectionsAfter(time.Minute)
		isGRPC.Store(true)
		if report, err := b.Recollect(b.ctx, key); err != nil || report.Result != resultKnown {
			t.Errorf("report %+v, error %v", report, err)
		}
	})
}

func TestSlowServerIsSilentUntilItResponds(t *testing.T) {
	for _, hasOtherPort := range []bool{false, true} {
		var isSlow atomic.Bool
		isSlow.Store(true)
		answer := func(addr netip.AddrPort, opened func()) (Result, error) {
			if addr.Port() == markedPort && isSlow.Load() {
				return failing(Silent)(addr, opened)
			}
			return serving(addr, opened)
		}
		runWithFakeTime(t, Options{}, schedule.Options{}, answer, func(b *collectorTest) {
			pod := testPod("a", "o", "192.0.2.1")
			if hasOtherPort {
				pod.Hints = append(pod.Hints, nodecache.GRPCPort{Port: markedPort + 1})
			}
			b.dir.UpsertPod(pod)
			check := func(after time.Duration, want nodecache.PortState) *nodecache.Owner {
				b.connectionsAfter(after)
				o := b.dir.Owner(pod.Owner)
				if got := o.PortState(pod, markedPort); got != want {
					t.Errorf("with another port %v, after %s: state %q, want %q", hasOtherPort, after, got, want)
				}
				return o
			}
			if !hasOtherPort {
				check(time.Millisecond, "")
			}
			o := check(3*time.Second, nodecache.PortSilent)
			if o.Lacks(pod, markedPort, "c.D") || o.Hung == hasOtherPort {
				t.Errorf("with another port %v: the silent port receives no calls, or hung is %v", hasOtherPort, o.Hung)
			}
			isSlow.Store(false)
			check(15*time.Second, nodecache.PortServes)
		})
	}
}

func TestSilenceSurvivesARestartAtTheConnectionLimit(t *testing.T) {
	pod := testPod("a", "o", "192.0.2.1")
	var past []nodecache.SavedCollects
	runWithFakeTime(t, Options{}, schedule.Options{}, failing(Silent), func(b *collectorTest) {
		b.dir.UpsertPod(pod)
		b.connectionsAfter(20 * time.Minute)
		past = b.Past()
	})
	runWithFakeTime(t, Options{Past: past}, schedule.Options{}, failing(Silent), func(b *collectorTest) {
		b.dir.UpsertPod(pod)
		n := len(b.connectionsAfter(20 * time.Minute))
		if state := b.dir.Owner(pod.Owner).PortState(pod, markedPort); n != 0 || state != nodecache.PortSilent {
			t.Errorf("state %q after %d connections", state, n)
		}
	})
}
