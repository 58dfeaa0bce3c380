//go:build integration

package neighbors_test

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

var (
	firstSeed = flag.Uint64("seed", 1, "the first seed")
	seeds     = flag.Uint64("seeds", 1, "the number of histories")
	onlyActs  = flag.String("acts", "", "a regular expression that selects the neighbor's acts")
)

// acts are everything that a neighbor does. Each history has all of them, in its own order and with its own inputs.
var acts = map[string]func(*neighbor){
	"schemas":     (*neighbor).generateFromSchemas,
	"expressions": (*neighbor).matchOddExpressions,
	"products":    (*neighbor).multiplyRoutes,
	"references":  (*neighbor).routeToTheVictim,
	"routes":      (*neighbor).createManyRoutes,
	"policies":    (*neighbor).storeLargePolicies,
	"annotations": (*neighbor).annotate,
	"services":    (*neighbor).declareManyServices,
	"ports":       (*neighbor).openManyPorts,
	"reflection":  (*neighbor).serveManyServices,
	"lists":       (*neighbor).sendLongLists,
	"streams":     (*neighbor).openManyStreams,
	"calls":       (*neighbor).callManyMethods,
}

// outcome is what the victim observes in one history.
type outcome struct {
	observed   []string // must equal the control's
	sidecarMiB int
	update     time.Duration // the median time until calls follow a new endpoint
}

// maxSidecarGrowth is in MiB.
const maxSidecarGrowth = 16

// control is the outcome without a neighbor, once a test has needed it.
var control *outcome

// compareWithControl plays a history with the agent's memory limit, and compares the victim's outcome with the control's.
func compareWithControl(t *testing.T, name string, memory int, b *neighbor) {
	if control == nil && !t.Run("control", func(t *testing.T) { control = new(play(t, chartMemory, nil)) }) {
		return
	}
	t.Run(name, func(t *testing.T) {
		got := play(t, memory, b)
		if !slices.Equal(got.observed, control.observed) {
			t.Errorf("with the neighbor:\n%s\nwithout:\n%s", strings.Join(got.observed, "\n"), strings.Join(control.observed, "\n"))
		}
		if got.sidecarMiB-control.sidecarMiB > maxSidecarGrowth {
			t.Errorf("the sidecar grew by more than %d MiB", maxSidecarGrowth)
		}
		t.Logf("the sidecar's peak is %d MiB, and %d in the control; endpoint updates take %v, %.1f times the control's",
			got.sidecarMiB, control.sidecarMiB, got.update, float64(got.update)/float64(control.update))
	})
}

func playSeeds(t *testing.T, memory int) {
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		compareWithControl(t, fmt.Sprint("seed ", seed), memory, &neighbor{Rand: testseed.Rand(seed, 0)})
	}
}

func TestNeighborCannotHarmAnotherNamespace(t *testing.T) { playSeeds(t, chartMemory) }

func TestNeighborCannotHarmAnotherNamespaceOfASmallAgent(t *testing.T) { playSeeds(t, kindMemory) }

func TestLargeNamespaceIsServedAndHarmsNoOther(t *testing.T) {
	compareWithControl(t, "large", chartMemory, &neighbor{isLegitimate: true})
}

// play runs one history with the agent's memory limit. Without a neighbor, it is the control.
func play(t *testing.T, memory int, b *neighbor) (o outcome) {
	n := startNode(t, memory)
	s := newShop(t, n)
	answered, stopCalls := testbed.CallConstantly(t, s.conn, cart)
	stopChurn, inEffect := func() {}, []string(nil)
	if b != nil {
		b.namespace, b.victim = newNamespace(t, n), s
		disturb := b.createElders()
		b.act(t)
		b.sync()
		inEffect = b.inEffect()
		disturb()
		b.checkInEffect(t, "after older objects have grown, scaled and rolled out", inEffect)
		stopChurn = b.churn()
	}
	o.update = s.timeEndpointUpdates()
	s.routeCanary()
	o.observed = append(o.observed, s.observe("web", s.conn)...)
	o.observed = append(o.observed, s.observeNewPod("ads")...)
	stopChurn()
	checkAgent(t, n.Agent)

	n.RestartAgent()
	limitMemory(t, n.Agent, memory)
	o.observed = append(o.observed, s.observeNewPod("mail")...)
	if b != nil {
		b.checkInEffect(t, "after a restart", inEffect)
		if isRefused := strings.Contains(n.Agent.Run("status", "-o", "json"), budget.ProblemCode); isRefused == b.isLegitimate && *onlyActs == "" {
			t.Errorf("status reports refused objects: %t", isRefused)
		}
	}
	testbed.WaitMoreCalls(t, answered)
	stopCalls()
	checkAgent(t, n.Agent)
	o.sidecarMiB = peakMiB(t, s.web.Sidecar.Pid())
	return o
}

// checkAgent fails the test if the kernel has killed the agent at its memory limit. With the chart's limit, half must remain.
// With a small one, the garbage collector uses what it may.
func checkAgent(t *testing.T, a *testbed.Agent) {
	if notify.IsClosed(a.Done) {
		t.Fatalf("the agent has exited: %v", a.Err)
	}
	peak := peakMiB(t, a.Process.Process.Pid)
	t.Logf("the agent's peak is %d MiB", peak)
	if limit := chartMemory >> 20 / 2; peak >= limit {
		t.Errorf("the agent used %d MiB, want less than %d", peak, limit)
	}
}

func (b *neighbor) act(t *testing.T) {
	b.service("api", 1)
	b.service("crowd", 1000)
	b.create(gateway.HTTPRoute, "api", usualRoute("api", "api"))
	if b.isLegitimate {
		b.buildLargeNamespace()
		return
	}
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(acts)), func(name string) bool {
		return !regexp.MustCompile(*onlyActs).MatchString(name)
	})
	b.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	for _, name := range names {
		began := time.Now()
		acts[name](b)
		if notify.IsClosed(b.node.Agent.Done) {
			t.Fatalf("%s: the agent has exited: %v", name, b.node.Agent.Err)
		}
		t.Logf("%s took %.1f s; peaks: agent %d MiB, sidecar %d MiB", name, time.Since(began).Seconds(),
			peakMiB(t, b.node.Agent.Process.Process.Pid), peakMiB(t, b.victim.web.Sidecar.Pid()))
	}
}

// churn floods the agent with reports, and keeps changing the neighbor's oldest route, which always fits in its budget.
func (b *neighbor) churn() (stop func()) {
	ctx, cancel := context.WithCancel(b.T.Context())
	var running sync.WaitGroup
	from := b.localPod(b.newName() + "-1-a")
	running.Go(func() { b.floodWithLogs(ctx, from) })
	running.Go(func() {
		const patch = `{"spec":{"rules":[{"matches":[{"path":{"value":"/%d"}}],"backendRefs":[{"name":"api","port":80}]}]}}`
		for i := 0; notify.Sleep(ctx, 100*time.Millisecond); i++ {
			if err := b.patch(gateway.HTTPRoute, "api", fmt.Sprintf(patch, i)); err != nil && ctx.Err() == nil {
				b.T.Error(err)
			}
		}
	})
	stop = func() { cancel(); running.Wait() }
	b.T.Cleanup(stop)
	return stop
}

// shop is the namespace that must not notice its neighbor.
type shop struct {
	*namespace
	pods    []*testbed.TLSPod // of cart
	address string            // of cart
	web     *testbed.TLSPod
	conn    *grpc.ClientConn // from web to cart
}

func newShop(t *testing.T, n *testbed.TLSNode) *shop {
	s := &shop{namespace: newNamespace(t, n)}
	// The neighbor's floods take the machine's CPUs, so some calls are slow, and adaptive weights could leave a pod without
	// calls. Package demotion tests that a neighbor's reports cannot change weights.
	roundRobin := func(p *corev1.Pod) {
		metav1.SetMetaDataAnnotation(&p.ObjectMeta, annotations.LoadBalancer, "round-robin")
	}
	s.pods = []*testbed.TLSPod{s.serve("cart-1-a", roundRobin), s.serve("cart-1-b", roundRobin)}
	s.address = s.CreateService("cart", s.pods[0].Pod, s.pods[1].Pod)
	// The oldest Service selects the provider of a gRPC service. Within one second, the name decides.
	s.CreateService("cart-canary", s.serve("canary-1-a").Pod)
	s.web = s.localPod("web-1-a").StartSidecar()
	s.web.WaitRedirected(s.address)
	s.conn = s.web.Dial(s.address)
	testbed.WaitAnsweredBy(t, s.conn, cart, "cart-1-a", "cart-1-b")
	return s
}

// timeEndpointUpdates moves a Service between two pods, and returns the median time until web's calls follow.
func (s *shop) timeEndpointUpdates() time.Duration {
	t := s.T
	address := s.CreateService("moving", s.pods[0].Pod)
	s.web.WaitRedirected(address)
	conn := s.web.Dial(address)
	testbed.WaitAnsweredBy(t, conn, cart, "cart-1-a")
	times := repeat(41, func(i int) time.Duration {
		to := s.pods[(i+1)%2]
		const patch = `{"endpoints":[{"addresses":[%q],"targetRef":{"kind":"Pod","uid":%q}}]}`
		// The pause varies, so that the updates sample all phases of the neighbor's changes.
		time.Sleep(time.Duration(30+i%7*13) * time.Millisecond)
		began := time.Now()
		must(t, s.patch("EndpointSlice", "moving-50051", fmt.Sprintf(patch, to.IP, to.Pod.UID)))
		for who := ""; who != to.Pod.Name; {
			if time.Since(began) > testbed.Timeout {
				t.Fatalf("calls still reach %s", who)
			}
			who, _ = testbed.Call(t, conn, cart)
		}
		return time.Since(began)
	})
	slices.Sort(times)
	return times[len(times)/2]
}

// routeCanary creates a route, and waits until it applies and has its status.
func (s *shop) routeCanary() {
	s.create(gateway.GRPCRoute, "cart", route("cart",
		object{"matches": []any{object{"headers": []any{object{"name": "x-canary", "value": "true"}}}}, "backendRefs": backends("cart-canary")},
		object{"backendRefs": backends("cart")}))
	rig.Until(s.T, testbed.Timeout, "web follows the new route", func() bool {
		return callAll(s.T, s.conn, 1, "x-canary", "true") == "canary-1-a"
	})
	rig.Eventually(s.T, testbed.Timeout, func() error {
		r, err := s.client(gateway.GRPCRoute).Get(s.T.Context(), "cart", metav1.GetOptions{})
		if err == nil && !strings.Contains(fmt.Sprint(r.Object["status"]), "reason:Accepted") {
			return fmt.Errorf("the route's status is %v", r.Object["status"])
		}
		return err
	})
}

// callsPerKind is enough calls for two equal pods to get some.
const callsPerKind = 40

// callAll makes calls, and returns the pods that responded and the codes of the failures.
func callAll(t *testing.T, conn *grpc.ClientConn, calls int, headers ...string) string {
	results := map[string]bool{}
	for range calls {
		who, err := demo.Say(metadata.AppendToOutgoingContext(testbed.WithTimeout(t), headers...), conn, cart)
		if err != nil {
			who = status.Code(err).String()
		}
		results[who] = true
	}
	return strings.Join(slices.Sorted(maps.Keys(results)), " ")
}

func (s *shop) observe(caller string, conn *grpc.ClientConn) []string {
	return []string{
		caller + " reaches " + callAll(s.T, conn, callsPerKind),
		caller + " with the header reaches " + callAll(s.T, conn, callsPerKind, "x-canary", "true"),
	}
}

var labelsOfCalls = regexp.MustCompile(`(destination_workload|grpc_method|grpc_status)="[^"]*"`)

// observeNewPod starts a workload with a sidecar, and returns the outcome of its calls and their metrics.
func (s *shop) observeNewPod(workload string) []string {
	p := s.localPod(workload + "-1-a").StartSidecar()
	p.WaitRedirected(s.address)
	observed := s.observe(workload, p.Dial(s.address))
	observed = append(observed, workload+" by service name reaches "+callAll(s.T, p.Sidecar.Conn, callsPerKind))
	counts := map[string]int{}
	rig.Eventually(s.T, testbed.Timeout, func() error {
		clear(counts)
		_, metrics, err := s.node.Agent.Get("/metrics")
		total := 0
		for line := range strings.Lines(metrics) {
			if strings.HasPrefix(line, "grpc_client_calls_total") && strings.Contains(line, `source_workload="`+workload+`"`) {
				var n int
				_, _ = fmt.Sscan(line[strings.LastIndexByte(line, ' '):], &n)
				counts[strings.Join(labelsOfCalls.FindAllString(line, -1), " ")] += n
				total += n
			}
		}
		if err == nil && total != 3*callsPerKind {
			return fmt.Errorf("the metrics have %d of %d calls: %v", total, 3*callsPerKind, counts)
		}
		return err
	})
	return append(observed, fmt.Sprint(workload, " has the metrics ", counts))
}
