//go:build integration

// Package limits_test reaches the limits of the limits reference with real agents, sidecars and calls.
package limits_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }

type object = map[string]any

const cart = "shop.v1.Cart"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func repeat[T any](n int, item func(i int) T) []T {
	items := make([]T, n)
	for i := range items {
		items[i] = item(i)
	}
	return items
}

// useSmallestLimits gives the test's agents the memory limit with which the fewest objects fit.
func useSmallestLimits(t *testing.T) {
	fixture.WithoutRaceDetector(t)
	t.Setenv("MEMORY_LIMIT", fmt.Sprint(budget.MinMemory))
}

// documented returns how many objects the reference promises for the agents of these tests.
func documented(l *budget.Limit) int {
	return l.Fits * budget.Scale{Memory: budget.MinMemory}.Of(l) / l.Size
}

// The objects that fit may differ this much from "about N", in percent of N.
const minPercent, maxPercent = 90, 120

// tooMany returns a number of groups of objects that exceeds a limit if the reference is right.
func tooMany(l *budget.Limit, perGroup int) int {
	return documented(l)*maxPercent/100/perGroup + 2
}

// checkCapacity compares the number of objects that have worked with the reference, and waits until check names the limit.
func checkCapacity(t *testing.T, a *testbed.Agent, l *budget.Limit, worked int) {
	t.Helper()
	want := documented(l)
	t.Logf("%s: %d objects work, which makes %d with the defaults; %s", l.Name, worked, worked*l.Fits/want, usage(t, a, l))
	if worked*100 < want*minPercent || worked*100 > want*maxPercent {
		t.Fatalf("the reference says about %d %s", l.Fits, l.Room)
	}
	a.WaitChecksFail(budget.ProblemCode, l.Effect, "for "+l.Subject)
}

// usage returns the limit's series of the usage gauge.
func usage(t *testing.T, a *testbed.Agent, l *budget.Limit) (series []string) {
	_, metrics, err := a.Get("/metrics")
	must(t, err)
	for line := range strings.Lines(metrics) {
		if strings.HasPrefix(line, fmt.Sprintf("fingerpost_limit_usage_ratio{limit=%q", l.Name)) {
			series = append(series, strings.TrimSpace(line))
		}
	}
	return series
}

// countWorking calls n objects, a few at a time. try reports whether an object works. It returns an error if the object
// neither works nor has the limit's effect.
func countWorking(t *testing.T, n int, try func(i int) (bool, error)) (worked int) {
	t.Helper()
	var mu sync.Mutex
	calls, failed := errgroup.WithContext(t.Context())
	calls.SetLimit(4)
	for i := 0; i < n && failed.Err() == nil; i++ {
		calls.Go(func() error {
			works, err := try(i)
			mu.Lock()
			defer mu.Unlock()
			if works {
				worked++
			}
			return err
		})
	}
	must(t, calls.Wait())
	return worked
}

// worksUnless is the result for countWorking of a call that succeeds, or else fails with the limit's message.
func worksUnless(l *budget.Limit, code codes.Code, err error) (bool, error) {
	if status.Code(err) == code && strings.Contains(err.Error(), "for "+l.Subject+" ("+budget.ProblemCode+")") {
		return false, nil
	}
	return err == nil, err
}

// call makes a call with headers, and returns the server's name.
func call(t *testing.T, conn *grpc.ClientConn, service string, headers ...string) (string, error) {
	return demo.Say(metadata.AppendToOutgoingContext(testbed.WithTimeout(t), headers...), conn, service)
}

// waitWorks waits until a call succeeds.
func waitWorks(t *testing.T, conn *grpc.ClientConn, service string) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		_, err := call(t, conn, service)
		return err
	})
}

// anyService returns a server without reflection, which responds to all other unary calls with the result of respond.
func anyService(respond func(context.Context) string) *grpc.Server {
	return grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
		if method, _ := grpc.MethodFromServerStream(s); strings.HasPrefix(method, "/grpc.") {
			return status.Error(codes.Unimplemented, "no reflection")
		}
		return s.SendMsg(wrapperspb.String(respond(s.Context())))
	}))
}

// listen serves on all addresses of the test's own network namespace, so that one server can stand for many pods. It
// returns the port.
func listen(t *testing.T, s *grpc.Server) int {
	l, err := net.Listen("tcp", ":0")
	must(t, err)
	go func() { _ = s.Serve(l) }()
	t.Cleanup(s.Stop)
	return l.Addr().(*net.TCPAddr).Port
}

// serve starts an [anyService] that responds with its name, and returns the port.
func serve(t *testing.T, name string) int {
	return listen(t, anyService(func(context.Context) string { return name }))
}

// node is a node with a file source and the smallest limits.
type node struct{ *testbed.RouteNode }

func newNode(t *testing.T) node {
	useSmallestLimits(t)
	return node{testbed.NewRouteNode(t)}
}

// addService adds a Service in the namespace prod, with some pods on other nodes that listen on the port.
func (n node) addService(name string, pods, port int) {
	endpoints := repeat(pods, func(i int) *corev1.Pod { return n.addPod(fmt.Sprint(name, "-1-", i), port) })
	objects, number := testbed.NewService(name, 0, "grpc", endpoints...), len(n.ServiceObjects)
	objects[0].(*corev1.Service).Spec.ClusterIP = fmt.Sprintf("10.96.%d.%d", number/250, 1+number%250)
	n.ServiceObjects[name] = objects
}

// moveService replaces the endpoints of a Service with a new pod that listens on the port.
func (n node) moveService(name string, port int) {
	objects := testbed.NewService(name, 0, "grpc", n.addPod(name+"-2-a", port))
	objects[0] = n.ServiceObjects[name][0]
	n.ServiceObjects[name] = objects
	n.Apply()
}

func (n node) addPod(id string, port int) *corev1.Pod {
	p := testbed.NewPod(id, testbed.NextAddr(), port)
	p.Spec.NodeName = "n2"
	return n.Add(p)
}

// newRoute returns a route for a Service of its namespace. Of equally old routes, the name decides which fit.
func newRoute(kind, namespace, name, parent string, rules ...any) object {
	return object{
		"apiVersion": gateway.Group + "/v1", "kind": kind,
		"metadata": object{"namespace": namespace, "name": name},
		"spec":     object{"parentRefs": []any{object{"group": "", "kind": "Service", "name": parent}}, "rules": rules},
	}
}

func (n node) addRoute(kind, name, parent string, rules ...any) {
	n.RouteObjects[name] = newRoute(kind, "prod", name, parent, rules...)
}

const tenantHeader = "x-tenant"

// ruleTo returns a rule for all calls.
func ruleTo(backend string) object {
	return object{"backendRefs": []any{object{"name": backend, "port": 80}}}
}

// tenantRule returns a rule for the calls with a tenant's number in tenantHeader.
func tenantRule(tenant int, backend string) object {
	rule := ruleTo(backend)
	rule["matches"] = []any{object{"headers": []any{object{"name": tenantHeader, "value": fmt.Sprint(tenant)}}}}
	return rule
}

// reachesCanary is the result for countWorking of a call that follows a tenantRule, or else reaches the server stable.
func reachesCanary(t *testing.T, conn *grpc.ClientConn, tenant int) (bool, error) {
	server, err := call(t, conn, cart, tenantHeader, fmt.Sprint(tenant))
	return server == "canary", err
}
