package main

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// way is a load balancer under test.
type way struct {
	name string
	// start adds the load balancer and its callers to a setup that has only pods.
	start func(context.Context, *setup) error
}

// setup is one way with its own pods. Every proxy has its own network namespace, as in a cluster. The pods listen in
// all of these namespaces, so no routes are needed.
type setup struct {
	way          way
	scenario     *scenario
	r            *runner
	annotations  map[string]string // of the pods
	noSampling   bool              // the sidecars report no successful calls
	ownBootstrap bool              // the agent's binary generates the bootstrap, instead of this source tree
	dir          string

	began    atomic.Pointer[time.Time] // the start of the trial; nil until then
	pods     []*cartPod
	networks []*harness.Network
	host     *harness.Network // of all agents
	agents   []*nodeAgent
	proxies  []*process
	samples  atomic.Int64 // the calls that simulated sidecars have reported
	callers  []grpc.ClientConnInterface
	// onlyNetwork, if set, is shared by all processes, because the pods can listen in only one network.
	onlyNetwork *harness.Network
	// publish tells the load balancer about the current pods. It is nil if the way supports no changes.
	publish func() error

	// fail ends the trial with an error from a background task.
	fail     context.CancelCauseFunc
	cleanups []func()
}

// starting serializes the start of setups, so that it takes only one core from the trials that are running.
var starting sync.Mutex

// startSetup returns when calls succeed. The caller must call stop.
func startSetup(ctx context.Context, fail context.CancelCauseFunc, r *runner, w way, s *scenario) (_ *setup, err error) {
	starting.Lock()
	defer starting.Unlock()
	u := &setup{way: w, scenario: s, r: r, annotations: s.annotations, fail: fail}
	defer func() {
		if err != nil {
			u.stop()
		}
	}()
	if u.dir, err = os.MkdirTemp(r.dir, "balance"); err != nil {
		return nil, err
	}
	for range s.pods {
		if err := u.addPod(); err != nil {
			return nil, err
		}
	}
	if err := w.start(ctx, u); err != nil {
		return nil, fmt.Errorf("%s: %w", w.name, err)
	}
	return u, nil
}

func (u *setup) onStop(f func()) { u.cleanups = append(u.cleanups, f) }

func (u *setup) stop() {
	for _, f := range slices.Backward(u.cleanups) {
		f()
	}
}

func (u *setup) addPod() error {
	p, err := newCartPod(u.scenario, len(u.pods), &u.began)
	if err != nil {
		return err
	}
	u.onStop(p.server.Stop)
	u.pods = append(u.pods, p)
	return listen(u.networks, []*cartPod{p})
}

func (u *setup) addNetwork() (*harness.Network, error) {
	if u.onlyNetwork != nil {
		return u.onlyNetwork, nil
	}
	network, err := harness.CreateNetwork()
	if err != nil {
		return nil, err
	}
	u.onStop(network.Remove)
	u.networks = append(u.networks, network)
	return network, listen([]*harness.Network{network}, u.pods)
}

// listen makes each pod listen in each network.
func listen(networks []*harness.Network, pods []*cartPod) error {
	for _, network := range networks {
		for _, p := range pods {
			var listener net.Listener
			if err := network.Do(func() (err error) {
				listener, err = net.Listen("tcp", p.address())
				return err
			}); err != nil {
				return err
			}
			go func() { _ = p.server.Serve(listener) }() // returns on Stop
		}
	}
	return nil
}

// addProxy starts an Envoy that listens on the sidecar's port, and adds a caller for it.
func (u *setup) addProxy(ctx context.Context, conf []byte) error {
	network, err := u.addNetwork()
	if err != nil {
		return err
	}
	return u.addProxyIn(ctx, network, conf)
}

func (u *setup) addProxyIn(ctx context.Context, network *harness.Network, conf []byte) error {
	var proxy *process
	if err := network.Do(func() (err error) {
		proxy, err = startEnvoy(ctx, u.dir, fmt.Sprint(len(u.proxies)), conf)
		return err
	}); err != nil {
		return err
	}
	u.onStop(proxy.stop)
	conn, err := u.dial(network, fmt.Sprintf("127.0.0.1:%d", resources.DefaultEgressPort))
	if err != nil {
		return err
	}
	u.proxies, u.callers = append(u.proxies, proxy), append(u.callers, conn)
	return proxy.waitFor(ctx, func() bool { return invoke(ctx, conn, call{method: pingMethod}, grpc.WaitForReady(true)) == nil })
}

func (u *setup) dial(network *harness.Network, address string) (*grpc.ClientConn, error) {
	conn, err := grpc.NewClient("passthrough:"+address,
		grpc.WithAuthority(fmt.Sprintf("cart:%d", cartPort)),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			return network.Dial(ctx, "tcp", address)
		}),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1, MaxDelay: time.Second},
			MinConnectTimeout: time.Minute,
		}))
	if err != nil {
		return nil, err
	}
	u.onStop(func() { _ = conn.Close() })
	return conn, nil
}

// openStreams opens the scenario's idle streams, which end with the setup.
func (u *setup) openStreams(ctx context.Context) error {
	for range u.scenario.streams {
		stream, err := u.callers[0].NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, watchMethod)
		if err != nil {
			return err
		}
		if err := stream.SendMsg(&emptypb.Empty{}); err != nil {
			return err
		}
		if err := stream.RecvMsg(&emptypb.Empty{}); err != nil {
			return err
		}
	}
	return nil
}

// replaceFile atomically replaces a file in the setup's directory.
func (u *setup) replaceFile(name, text string) error {
	temporary := filepath.Join(u.dir, "."+name)
	if err := os.WriteFile(temporary, []byte(text), 0o644); err != nil {
		return err
	}
	return os.Rename(temporary, filepath.Join(u.dir, name))
}

const callDeadline = time.Second

func invoke(ctx context.Context, conn grpc.ClientConnInterface, c call, options ...grpc.CallOption) error {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(c.deadline, callDeadline))
	defer cancel()
	return conn.Invoke(ctx, c.method, wrapperspb.Double(c.size), &emptypb.Empty{}, options...)
}
