//go:build integration

package restarts_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// clientUnderLoad is a client with continuous calls and an open stream. Tests restart its agent, and check that every
// call succeeds and the stream stays open.
type clientUnderLoad struct {
	testbed.ClientKind
	t             *testing.T
	w             *testbed.Manifest
	stream        interface{ Ask(string) (string, error) }
	answered      func() int64
	stop          func()
	dump, changes map[string]string // of Envoy: ConfigDump and ChangeCounts at the start
}

// startLoad starts the calls and the stream of a client of the agent a.
func startLoad(t *testing.T, w *testbed.Manifest, a *testbed.Agent, f testbed.ClientKind) *clientUnderLoad {
	t.Helper()
	testbed.WaitAnsweredBy(t, f.Conn, "shop.v1.Cart", "cart-1-a", "cart-1-b")
	a.WaitAccepted("prod/web", "cds", "eds", "lds")
	s := &clientUnderLoad{ClientKind: f, t: t, w: w, stream: testbed.OpenStreamTo(t, f.Conn, "shop.v1.Cart", "cart-1-b")}
	s.answered, s.stop = testbed.CallConstantly(t, f.Conn, "shop.v1.Cart")
	if f.Envoy != nil {
		a.WaitAccepted("prod/web", "rds")
		f.Envoy.CheckInSync()
		s.dump, s.changes = f.Envoy.ConfigDump(), f.Envoy.ChangeCounts()
	}
	return s
}

// checkCallsAndStream waits for more successful calls, and checks that the stream is open. It needs no agent.
func (s *clientUnderLoad) checkCallsAndStream() {
	s.t.Helper()
	testbed.WaitMoreCalls(s.t, s.answered)
	if answer, err := s.stream.Ask("here"); err != nil || answer != "cart-1-b: here" {
		s.t.Fatalf("the stream: %q, %v", answer, err)
	}
}

// checkReconnected waits until the client is connected to the agent a. fresh means that a started
// after the client had all resources. Then the metrics of a must show that it sent nothing to a
// delta client.
func (s *clientUnderLoad) checkReconnected(a *testbed.Agent, fresh bool) {
	s.t.Helper()
	a.WaitAccepted("prod/web")
	s.checkCallsAndStream()
	if s.Envoy == nil {
		return
	}
	s.Envoy.CheckInSync()
	if !fresh || !strings.HasSuffix(s.t.Name(), "/delta") {
		return
	}
	for _, kind := range []string{"cds", "eds", "lds", "rds"} {
		if n := a.Metric(fmt.Sprintf("fingerpost_ads_resources_total{type=%q}", kind)); n != "0" {
			s.t.Errorf("%s %s were sent to a client that has them", n, kind)
		}
	}
}

// finish checks that the client lost no resource, and that a new endpoint reaches it.
func (s *clientUnderLoad) finish() {
	s.t.Helper()
	if s.Envoy != nil && strings.HasSuffix(s.t.Name(), "/delta") {
		testbed.CheckSame(s.t, "at the end", s.dump, s.Envoy.ConfigDump())
		testbed.CheckSame(s.t, "at the end", s.changes, s.Envoy.ChangeCounts())
	}
	s.w.Serve("cart-1-c", []string{"shop.v1.Cart"})
	s.w.Write()
	testbed.WaitAnsweredBy(s.t, s.Conn, "shop.v1.Cart", "cart-1-a", "cart-1-b", "cart-1-c")
	s.checkCallsAndStream()
	s.stop()
	if s.Envoy == nil {
		return
	}
	s.Envoy.CheckNothingReplaced()
}

// rounds is how often a test replaces the agent.
const rounds = 20

func TestRestartsUnderLoadLoseNoCallAndNoStream(t *testing.T) {
	testbed.ForEachClientKind(t, "shop.v1.Cart", func(t *testing.T, s *testbed.Node, start func() testbed.ClientKind) {
		t.Parallel()
		w := testbed.NewShop(t)
		a := s.StartAgent(t, "--source", w.Source()).WaitReady()
		f := startLoad(t, w, a, start())
		for i := range rounds {
			if i%2 == 0 {
				a.Stop()
			} else {
				a.Kill()
			}
			f.checkCallsAndStream()
			a = s.StartAgent(t, "--source", w.Source()).WaitReady()
			f.checkReconnected(a, true)
		}
		f.finish()
	})
}

func TestHandOversUnderLoadLoseNoCallAndNoStream(t *testing.T) {
	testbed.ForEachClientKind(t, "shop.v1.Cart", func(t *testing.T, s *testbed.Node, start func() testbed.ClientKind) {
		t.Parallel()
		w := testbed.NewShop(t)
		successor := func() *testbed.Agent { return s.StartInstance(t, "--source", w.Source()) }
		a := successor().WaitReady()
		f := startLoad(t, w, a, start())
		for i := range rounds {
			b := successor()
			switch i % 6 {
			case 0: // a rollout
				b.WaitReady()
				a.Stop()
				a = b
			case 1: // the successor dies before it has taken the socket over
				b.WaitLogged("ready")
				b.Kill()
				a.WaitReady()
			case 2: // the successor dies while the client reconnects
				b.WaitReady().Kill()
				a.WaitReady()
			case 3: // the successor stops, and the old agent serves again
				b.WaitReady().WaitAccepted("prod/web")
				b.Stop()
				a.WaitReady()
			case 4: // the old agent dies
				b.WaitReady()
				a.Kill()
				a = b
			case 5: // a third agent takes over, and the other two exit
				b.WaitReady()
				c := successor().WaitReady()
				c.WaitAccepted("prod/web")
				a.Stop()
				b.Kill()
				a = c
			}
			f.checkReconnected(a, i > 0)
		}
		f.finish()
	})
}
