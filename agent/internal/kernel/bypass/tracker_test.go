package bypass

import (
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fingerpost/fingerpost/bpf/reset"
	"github.com/fingerpost/fingerpost/nodecache"
)

// node is a fake kernel with one pod, which has one connection at a time.
type node struct {
	*Tracker
	t      *testing.T
	caller Caller
	open   map[uint64]Connection
	id     uint64

	notListening, unreachable, ignoresResets bool
	isResponding, cutResponse                bool
	aborts                                   int
}

func newNode(t *testing.T) *node {
	n := &node{t: t, caller: Caller{Pod: &nodecache.Pod{Common: &nodecache.Common{}}, Connected: time.Now(), IsUrgent: true}}
	n.Tracker = NewTracker(slog.New(slog.DiscardHandler), n, n)
	n.connect()
	return n
}

func (n *node) List() (map[uint64]Connection, error) { return maps.Clone(n.open), nil }
func (n *node) Forget(id uint64)                     { delete(n.open, id) }
func (n *node) Listens(reset.Socket, uint16) bool    { return !n.notListening }

func (n *node) Get(id uint64) (Connection, bool) {
	c, ok := n.open[id]
	return c, ok
}

func (n *node) Sockets(all []reset.Connection) ([]reset.Socket, error) {
	if n.unreachable {
		return nil, nil
	}
	return make([]reset.Socket, len(all)), nil
}

func (n *node) Abort(reset.Socket) (bool, error) {
	n.aborts++
	n.cutResponse = n.isResponding
	return !n.ignoresResets, nil
}

func (n *node) AbortIfIdle(s reset.Socket, isIdle func() bool) (bool, error) {
	if !isIdle() {
		return false, reset.ErrInUse
	}
	return n.Abort(s)
}

// connect opens a connection, and completes a call on it.
func (n *node) connect() {
	n.id++
	n.open = map[uint64]Connection{n.id: {Began: time.Now(), Sent: time.Now(), Received: time.Now()}}
}

func (n *node) edit(f func(*Connection)) {
	if c, ok := n.open[n.id]; ok {
		f(&c)
		n.open[n.id] = c
	}
}

const step = 10 * time.Millisecond

func (n *node) run(d time.Duration) {
	for range d / step {
		if err := n.Scan(func(Flow) Caller { return n.caller }); err != nil {
			n.t.Fatal(err)
		}
		n.ResetQuiet()
		time.Sleep(step)
	}
}

// check runs past the longest wait, and compares the total number of resets and the reported reason.
func (n *node) check(aborts int, want Reason) {
	n.t.Helper()
	n.run(maxWait + time.Second)
	var got Reason
	for _, b := range n.Bypasses() {
		got += b.Reason
	}
	if n.aborts != aborts || got != want {
		n.t.Fatalf("%d resets and reason %q, want %d and %q", n.aborts, got, aborts, want)
	}
}

func TestOnlyConnectionsThatWouldReturnAreReset(t *testing.T) {
	for name, test := range map[string]func(*node){
		"sidecar not listening": func(n *node) {
			n.notListening = true
			n.check(0, SidecarUnavailable)
			n.notListening = false
			n.check(1, "")
		},
		"sidecar not connected": func(n *node) {
			n.caller.Connected = time.Time{}
			n.check(0, SidecarUnavailable)
		},
		"not proxied": func(n *node) {
			n.caller = Caller{}
			n.check(0, "")
		},
		"unsupported socket": func(n *node) {
			n.edit(func(c *Connection) { c.Unsupported = true })
			n.check(0, UnsupportedSocket)
		},
		"resets disabled": func(n *node) {
			n.sockets = nil
			n.check(0, CannotReset)
		},
		"socket not found, then silent": func(n *node) {
			n.unreachable = true
			n.check(0, CannotReset)
			n.check(0, "")
		},
		"reset ignored": func(n *node) {
			n.ignoresResets = true
			n.check(1, CannotReset)
			n.ignoresResets = false
			n.check(2, "")
		},
		"bypasses again until the sidecar restarts": func(n *node) {
			n.check(1, "")
			n.connect()
			n.run(rememberFor)
			n.check(1, Repeated)
			n.caller.Connected = time.Now()
			n.check(2, "")
		},
		"older connection is found after a reset": func(n *node) {
			n.check(1, "")
			n.connect()
			n.edit(func(c *Connection) { c.Began = time.Time{} })
			n.check(2, "")
		},
	} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(newNode(t)) }) })
	}
}

// connectSlowly is like connect, for a connection that the sidecar passes through.
func (n *node) connectSlowly() {
	n.connect()
	n.edit(func(c *Connection) { c.PassedThrough = true })
}

func TestPassedThroughConnectionsAreResetOnce(t *testing.T) {
	for name, test := range map[string]func(*node){
		"the next connection is proxied": func(n *node) {
			n.connectSlowly()
			n.check(1, "")
		},
		"the client is slow again": func(n *node) {
			n.connectSlowly()
			n.check(1, "")
			n.connectSlowly()
			n.check(1, SlowClient)
		},
		"tunneled": func(n *node) {
			n.connectSlowly()
			n.edit(func(c *Connection) { c.Remote = netip.MustParseAddrPort("127.1.0.1:15003") })
			n.check(0, SlowClient)
		},
		"after the reset of a direct connection": func(n *node) {
			n.check(1, "")
			n.connectSlowly()
			n.check(2, "")
		},
		"before a direct connection": func(n *node) {
			n.connectSlowly()
			n.check(1, "")
			n.connect()
			n.check(2, "")
		},
	} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(newNode(t)) }) })
	}
}

func TestResetWaitsForAQuietMoment(t *testing.T) {
	for _, c := range []struct {
		name        string
		call, pause time.Duration
		cutsCall    bool
	}{
		{"rare calls", step, time.Second, false},
		{"frequent calls", 5 * step, 2 * step, false},
		{"slow calls", 8 * time.Second, 2 * step, false},
		{"no pause", 5 * step, 0, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, cut := newNode(t), false
				for began := time.Now(); n.aborts == 0 && time.Since(began) < maxWait+time.Second; {
					time.Sleep(time.Microsecond)
					n.edit(func(c *Connection) { c.Sent = time.Now() })
					n.run(c.call)
					cut = n.aborts > 0
					n.edit(func(c *Connection) { c.Received = time.Now() })
					n.run(c.pause)
				}
				if n.aborts != 1 || cut != c.cutsCall {
					t.Errorf("%d resets, during a call: %t; want 1, %t", n.aborts, cut, c.cutsCall)
				}
			})
		})
	}
}

// call starts a call, whose response has one message after each of the gaps.
func (n *node) call(gaps ...time.Duration) {
	time.Sleep(time.Microsecond)
	n.edit(func(c *Connection) {
		c.Calls++
		c.Called = time.Now()
		c.Sent = time.Now()
		c.Answered = time.Time{}
	})
	for _, gap := range gaps {
		n.run(gap)
		n.isResponding = true
		n.edit(func(c *Connection) {
			c.Received = time.Now()
			if c.Answered.IsZero() {
				c.Answered = time.Now()
			}
		})
	}
	n.isResponding = false
}

func TestConnectionThatOnlyMissesBalancingIsResetIfCallsKeepStarting(t *testing.T) {
	download := slices.Repeat([]time.Duration{5 * step}, 500)
	repeat := func(calls int, pause time.Duration, gaps ...time.Duration) func(*node) {
		return func(n *node) {
			for range calls {
				n.call(gaps...)
				n.run(pause)
			}
		}
	}
	after := func(first func(*node), gaps ...time.Duration) func(*node) {
		return func(n *node) {
			first(n)
			n.call(gaps...)
		}
	}
	for name, c := range map[string]struct {
		use     func(*node)
		isReset bool
	}{
		"download":                    {use: repeat(1, 0, download...)},
		"idle watch":                  {use: repeat(1, time.Minute, step)},
		"watch with rare events":      {use: repeat(1, 0, step, 5*time.Second, 20*time.Second, step)},
		"call without a response":     {use: repeat(1, time.Minute)},
		"many calls, then a download": {use: after(repeat(50, 0, step), download...)},
		"rare calls, then a download": {use: after(repeat(minCalls-1, 3*time.Second, step), download...)},
		"rare calls, then a long one": {use: func(n *node) {
			repeat(minCalls-1, 3*time.Second, step)(n)
			repeat(1, time.Minute)(n)
		}},
		"one download after another": {use: repeat(2*minCalls, time.Second, download...)},
		"frequent calls":             {use: repeat(200, 2*step, 5*step), isReset: true},
		"bursts of calls": {isReset: true, use: func(n *node) {
			for range 20 {
				repeat(2*maxCallsPerPause, 0, step)(n)
				n.run(15 * step)
			}
		}},
		"rare calls": {use: repeat(minCalls, time.Minute, step), isReset: true},
		"slow calls": {use: repeat(minCalls+minPauses, 2*step, 8*time.Second), isReset: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNode(t)
				n.caller.IsUrgent = false
				c.use(n)
				if isReset := n.aborts > 0; isReset != c.isReset || n.cutResponse {
					t.Errorf("%d resets, during a response: %t; want a reset: %t", n.aborts, n.cutResponse, c.isReset)
				}
				n.run(step)
				if reported := n.Bypasses(); len(reported) > 0 && !c.isReset {
					t.Errorf("a connection that is left alone is reported: %+v", reported)
				}
			})
		})
	}
}

func TestBusyConnectionIsReportedUntilItIsQuiet(t *testing.T) {
	for name, c := range map[string]struct {
		inFlight int64
		pause    time.Duration
	}{
		"calls without a pause":       {},
		"short calls beside a stream": {inFlight: 1, pause: 5 * step},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNode(t)
				n.caller.IsUrgent = false
				n.edit(func(conn *Connection) { conn.OpenCalls = c.inFlight })
				for range 600 {
					n.call(5 * step)
					n.run(c.pause)
				}
				if reported := n.Bypasses(); n.aborts > 0 || len(reported) != 1 || reported[0].Reason != Busy {
					t.Errorf("%d resets and the report %+v, want none and the reason busy", n.aborts, reported)
				}
				n.edit(func(conn *Connection) { conn.Received = time.Now() })
				if _, pending := n.ResetQuiet(); pending > 0 {
					t.Error("a busy connection is polled between scans")
				}
				n.edit(func(conn *Connection) { conn.OpenCalls = 0 })
				n.check(1, "")
			})
		})
	}
}

func TestStallsOfABusyClientAreNoPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.caller.IsUrgent = false
		for range 100 {
			for range 2 * maxCallsPerPause {
				n.call(step)
			}
			n.run(9 * step)
		}
		if n.aborts > 0 {
			t.Fatal("the connection was reset during a stall")
		}
		for range minPauses {
			n.call(step)
			n.run(2 * step)
		}
		if n.aborts != 1 {
			t.Errorf("%d resets after regular pauses, want 1", n.aborts)
		}
	})
}

// A restarted agent does not know the streams that were opened before.
func TestConnectionWithUncountedCallsIsResetUnlessItsPortWasDetected(t *testing.T) {
	for isDetected, resets := range map[bool]int{false: 1, true: 0} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode(t)
			n.caller.IsUrgent, n.caller.IsDetected = false, isDetected
			n.edit(func(c *Connection) { c.CountedSince = time.Now() })
			for range 60 {
				n.call(step)
				n.run(time.Second)
			}
			if n.aborts != resets {
				t.Errorf("detected: %t; %d resets, want %d", isDetected, n.aborts, resets)
			}
		})
	}
}
