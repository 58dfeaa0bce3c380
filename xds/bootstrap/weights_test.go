package bootstrap_test

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	runtimev3 "github.com/envoyproxy/go-control-plane/envoy/service/runtime/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// steeredSidecar is an Envoy whose weights the test sets, in place of the load balancer.
type steeredSidecar struct {
	*sidecar
	agent       *callAgent
	envoy       *rig.Envoy
	conn        *grpc.ClientConn
	connections sync.Map // that have reached a pod
	held        chan int // the pod of each call to Hold
}

var cartPool = resources.PoolID{Namespace: "prod", GRPCService: "pkg.Cart"}

func newSteeredSidecar(t *testing.T, pods int) *steeredSidecar {
	s := &steeredSidecar{sidecar: newSidecar(t, resources.Options{}), held: make(chan int, 1)}
	for i := range pods {
		s.pod("cart", s.backend(fmt.Sprint("127.0.0.", i+2), func(_ any, stream grpc.ServerStream) error {
			from, _ := peer.FromContext(stream.Context())
			s.connections.Store(fmt.Sprint(i, from.Addr), true)
			switch method, _ := grpc.MethodFromServerStream(stream); method {
			case "/pkg.Cart/Hold":
				s.held <- i
				return stream.RecvMsg(&emptypb.Empty{})
			case "/pkg.Cart/Slow":
				time.Sleep(50 * time.Millisecond)
			}
			return answering(strconv.Itoa(i))(nil, stream)
		}), nodecache.Serving, "pkg.Cart")
	}
	s.agent, s.envoy = startReporting(t, s.sidecar, false, "all")
	s.conn = s.dial("127.0.0.1")
	return s
}

// publish waits until the update has changed the statistic.
func (s *steeredSidecar) publish(u xds.Update, statistic string) {
	read := func() string { return s.envoy.Admin(s.t, "/stats?filter="+statistic) }
	before := read()
	s.agent.ads.Publish(u)
	s.envoy.WaitFor(s.t, time.Minute, func() error {
		if read() == before {
			return fmt.Errorf("%s has not changed: %s", statistic, before)
		}
		return nil
	})
}

func (s *steeredSidecar) runtime(values map[string]float64) *xds.Resource {
	id, layer := resources.RuntimeID("prod", "caller"), &structpb.Struct{Fields: map[string]*structpb.Value{}}
	for key, value := range values {
		layer.Fields[key] = structpb.NewNumberValue(value)
	}
	r, err := xds.NewResource(id, &runtimev3.Runtime{Name: id.Name, Layer: layer})
	if err != nil {
		s.t.Fatal(err)
	}
	return r
}

// steer sets the bias, and the weights of the first pods.
func (s *steeredSidecar) steer(bias float64, weights ...float64) {
	steering := &resources.Steering{Bias: bias}
	for i, member := range s.compiler.PoolMembers(s.cache, cartPool)[0][:len(weights)] {
		steering.Adjustments = append(steering.Adjustments, resources.Adjustment{Member: member, Weight: weights[i]})
	}
	u := s.compiler.SetSteering(s.cache, cartPool, steering)
	u.Set = append(u.Set, s.runtime(s.compiler.SteeringRuntime("prod")))
	s.publish(u, "Cart.update_success")
}

// next makes a call and returns its pod.
func (s *steeredSidecar) next() int {
	name, st := call(s.t, s.conn, "/pkg.Cart/Get")
	pod, err := strconv.Atoi(name)
	if err != nil {
		s.t.Fatal(st)
	}
	return pod
}

func (s *steeredSidecar) checkPercent(pod, want int) {
	s.t.Helper()
	calls := 0
	for range 200 {
		if s.next() == pod {
			calls++
		}
	}
	if got := calls / 2; got < want-2 || got > want+2 {
		s.t.Errorf("pod %d got %d%% of the calls, want %d%%", pod, got, want)
	}
}

func TestWeightsAndBiasChangeWithoutReconnecting(t *testing.T) {
	s := newSteeredSidecar(t, 2)
	s.checkPercent(0, 50)
	s.steer(resources.DefaultBias, 0.25)
	s.checkPercent(0, 20)
	if _, err := s.conn.NewStream(t.Context(), &grpc.StreamDesc{ClientStreams: true}, "/pkg.Cart/Hold"); err != nil {
		t.Fatal(err)
	}
	busy := <-s.held
	for _, c := range []struct {
		bias    float64
		percent int
	}{{0, 50}, {2, 20}, {resources.DefaultBias, 36}} {
		s.steer(c.bias)
		s.checkPercent(busy, c.percent)
	}
	var connections []any
	for c := range s.connections.Range {
		connections = append(connections, c)
	}
	if len(connections) != 2 {
		t.Errorf("the connections were %v, want one per pod", connections)
	}
}

func TestClientWithOneCallPerUpdateCallsAllPods(t *testing.T) {
	s := newSteeredSidecar(t, 4)
	var calls [4]int
	for range 150 {
		s.steer(resources.DefaultBias, 0.01)
		calls[s.next()]++
	}
	if calls[0] > 8 || slices.Min(calls[1:]) < 22 { // five standard deviations
		t.Errorf("calls by pod: %v, want about 0, 50, 50 and 50", calls)
	}
}

func TestSlowCallsAreLoggedOnce(t *testing.T) {
	s := newSteeredSidecar(t, 1)
	for _, c := range []struct{ percent, slow float64 }{{0, 60_000}, {0, 40}, {100, 40}, {100, 60_000}} {
		s.publish(xds.Update{Set: []*xds.Resource{s.runtime(map[string]float64{
			callstats.RuntimeTap: c.percent, callstats.RuntimeSlowFrom: c.slow, callstats.RuntimeFastUpTo: c.slow - 1,
		})}}, "runtime.load_success")
		call(t, s.conn, "/pkg.Cart/Slow")
		s.next() // Envoy has then logged the slow call
	}
	// These are the last entries of the two loggers.
	call(t, s.conn, "/pkg.Cart/Last")
	call(t, s.conn, "/pkg.Missing/Last")
	s.agent.waitLogged(t, "/pkg.Cart/Last")
	paths, _ := s.agent.waitLogged(t, "/pkg.Missing/Last")
	if strings.Count(fmt.Sprint(paths), "Slow") != 3 {
		t.Errorf("logged %q, want all slow calls but the first", paths)
	}
}
