//go:build integration

package sidecars_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// HotRestarting is the Envoy of a pod that is replaced by hot restarts.
type HotRestarting struct {
	t       *testing.T
	config  string
	dir     string
	current *testbed.Sidecar
	number  int              // the restart epoch
	address string           // the egress listener's address
	network *harness.Network // nil for this process's network
}

// StartHotRestarting starts the first Envoy of a pod, and waits until it is ready.
func StartHotRestarting(s *testbed.Node, t *testing.T, api, id string) *HotRestarting {
	t.Helper()
	return StartHotRestartingIn(s, t, nil, api, id)
}

// StartHotRestartingIn is like StartHotRestarting but runs in the given network, or this process's if nil.
func StartHotRestartingIn(s *testbed.Node, t *testing.T, in *harness.Network, api, id string) *HotRestarting {
	t.Helper()
	conf, errs, code := testbed.RunCommand(t, "bootstrap", "--format", "envoy", "--ads-socket", s.ADSSocket, "--node-id", id, "--api", api)
	if code != 0 || errs != "" {
		t.Fatalf("fingerpost bootstrap: exit %d, %s", code, errs)
	}
	e := &HotRestarting{t: t, config: conf, dir: t.TempDir(), number: -1, network: in, address: fmt.Sprintf("passthrough:127.0.0.1:%d", s.EgressPort)}
	e.StartNext()
	e.current.WaitReady(t, testbed.Timeout)
	return e
}

// StartNext starts the Envoy of the next epoch, and returns its parent.
func (e *HotRestarting) StartNext() (parent *testbed.Sidecar) {
	e.t.Helper()
	file := filepath.Join(e.dir, "base-id")
	args := []string{"--use-dynamic-base-id", "--base-id-path", file}
	if e.number++; e.number > 0 {
		id, err := os.ReadFile(file)
		if err != nil {
			e.t.Fatal(err)
		}
		args = []string{"--base-id", strings.TrimSpace(string(id)), "--restart-epoch", strconv.Itoa(e.number)}
	}
	args = append(args, "--drain-time-s", "2", "--parent-shutdown-time-s", "4")
	parent = e.current
	e.current = &testbed.Sidecar{Envoy: harness.StartEnvoy(e.t, e.config, harness.EnvoyOptions{HotRestart: true, Args: args, Network: e.network}), T: e.t}
	e.current.Conn = testbed.Dial(e.t, e.address, e.dialOption())
	return parent
}

// dialOption makes connections start in the network of the application.
func (e *HotRestarting) dialOption() grpc.DialOption {
	return grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) { return e.network.Dial(ctx, "tcp", addr) })
}

// OpenStreams opens streams in a loop until stop is called, exchanges messages on each, and
// closes it. ended returns the number of streams that ended without an error. The test fails if a
// stream is cut.
func (e *HotRestarting) OpenStreams(service string) (ended func() int64, stop func()) {
	e.t.Helper()
	var n atomic.Int64
	ctx, cancel := context.WithCancel(context.Background())
	var done sync.WaitGroup
	conn := testbed.Dial(e.t, e.address, e.dialOption())
	one := func() error {
		stream, err := demo.Chat(context.Background(), conn, service)
		if err != nil {
			return err
		}
		for i := range 15 {
			if _, err := stream.Ask(fmt.Sprint(i)); err != nil {
				return fmt.Errorf("answer %d: %w", i, err)
			}
		}
		if err := stream.CloseSend(); err != nil {
			return err
		}
		if err := stream.RecvMsg(&wrapperspb.StringValue{}); !errors.Is(err, io.EOF) {
			return fmt.Errorf("end of the stream: %w", err)
		}
		return nil
	}
	done.Go(func() {
		for ctx.Err() == nil {
			if err := one(); err != nil {
				e.t.Errorf("stream %d of %s: %v", n.Load(), service, err)
				return
			}
			n.Add(1)
		}
	})
	stop = sync.OnceFunc(func() { cancel(); done.Wait() })
	e.t.Cleanup(stop)
	return n.Load, stop
}

// CallOnNewConnections calls a service in a loop until stop is called, each time on a new
// connection.
func (e *HotRestarting) CallOnNewConnections(service string) (answered func() int64, stop func()) {
	e.t.Helper()
	var n atomic.Int64
	ctx, cancel := context.WithCancel(context.Background())
	var done sync.WaitGroup
	done.Go(func() {
		for ctx.Err() == nil {
			conn, err := grpc.NewClient(e.address, e.dialOption(), grpc.WithTransportCredentials(insecure.NewCredentials()))
			if err == nil {
				_, err = testbed.Call(e.t, conn, service)
				_ = conn.Close()
			}
			if err != nil {
				e.t.Errorf("call %d of %s on a new connection: %v", n.Load(), service, err)
				return
			}
			n.Add(1)
		}
	})
	stop = sync.OnceFunc(func() { cancel(); done.Wait() })
	e.t.Cleanup(stop)
	return n.Load, stop
}

// During a hot restart the child Envoy gets its whole configuration from the agent before the
// parent drains. No call to a known service fails, even if the agent is restarted or replaced at
// the same time.
func TestHotRestartOfEnvoyLosesNoCall(t *testing.T) {
	harness.Tool(t, "envoy")
	testbed.ForEachProtocol(t, func(t *testing.T, api string) {
		t.Parallel()
		w, s := testbed.NewShop(t), testbed.NewNode(t)
		agent := func() *testbed.Agent { return s.StartInstance(t, "--source", w.Source()) }
		a := agent().WaitReady()
		e := StartHotRestarting(s, t, api, "prod/web")
		testbed.WaitAnsweredBy(t, e.current.Conn, "shop.v1.Cart", "cart-1-a", "cart-1-b")
		testbed.WaitAnsweredBy(t, e.current.Conn, "shop.v1.Stock", "stock-1-a")
		a.WaitAccepted("prod/web", "cds", "eds", "lds", "rds")
		unary, stopUnary := fixture.CallWithoutPause(t, e.current.Conn, "shop.v1.Cart")
		fresh, stopFresh := e.CallOnNewConnections("shop.v1.Stock")
		streams, stopStreams := e.OpenStreams("shop.v1.Cart")
		for _, c := range []struct {
			name      string
			meanwhile func()
		}{
			{"the agent keeps running", func() {}},
			{"the agent is down when the child starts", func() {
				testbed.WaitMoreCalls(t, fresh)
				a = agent().WaitReady()
			}},
			{"the agent hands over", func() {
				b := agent().WaitReady()
				a.Stop()
				a = b
			}},
			{"the agent's successor dies", func() {
				agent().WaitReady().Kill()
				a.WaitReady()
			}},
		} {
			if strings.Contains(c.name, "down") {
				a.Kill()
			}
			parent := e.StartNext()
			c.meanwhile()
			e.current.WaitReady(t, testbed.Timeout)
			e.current.CheckInSync()
			testbed.WaitMoreCalls(t, unary)
			testbed.WaitMoreCalls(t, fresh)
			parent.Ended(t, testbed.Timeout)
			before := streams()
			testbed.WaitMoreCalls(t, unary)
			testbed.WaitMoreCalls(t, fresh)
			rig.Eventually(t, testbed.Timeout, func() error {
				if streams() == before {
					return errors.New("no stream has ended without an error")
				}
				return nil
			})
			if got := e.current.ConfigDump(); got["dynamic_active_clusters prod/shop.v1.Cart"] == "" || got["dynamic_route_configs egress"] == "" {
				t.Errorf("%s: the child has %d resources", c.name, len(got))
			}
			// Only the child is connected, and it has accepted all resources.
			rig.Eventually(t, testbed.Timeout, func() error {
				if n := len(a.Proxies()); n != 1 {
					return fmt.Errorf("%s: %d clients", c.name, n)
				}
				return nil
			})
			a.WaitAccepted("prod/web", "cds", "eds", "lds", "rds")
			if t.Failed() {
				t.Fatalf("failed while %s", c.name)
			}
		}
		// New endpoints reach the last Envoy.
		w.Serve("cart-1-c", []string{"shop.v1.Cart"})
		w.Write()
		testbed.WaitAnsweredBy(t, e.current.Conn, "shop.v1.Cart", "cart-1-a", "cart-1-b", "cart-1-c")
		stopUnary()
		stopFresh()
		stopStreams()
	})
}
