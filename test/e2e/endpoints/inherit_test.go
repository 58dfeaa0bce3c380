//go:build integration

package endpoints_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// replica is a pod with its server.
type replica struct {
	*corev1.Pod
	*demo.Sample
}

// ServeRevision adds pod i of revision n of workload cart, with a server on the port, or on a
// free port if it is 0. The pods of successive revisions are created one hour apart.
func ServeRevision(w *testbed.Manifest, n, i, port int, services []string, opts ...grpc.ServerOption) replica {
	w.T.Helper()
	id := fmt.Sprintf("cart-%d-%d", n, i)
	s := testbed.StartServer(w.T, id, port, services, opts...)
	p := w.Add(testbed.NewPod(id, s.IP(), s.Port()))
	p.CreationTimestamp = metav1.NewTime(time.Date(2026, 1, 1, n, i, 0, 0, time.UTC))
	return replica{p, s}
}

// endpointsOf returns the endpoints of the replicas as Envoy shows them in a cluster.
func endpointsOf(rs ...[]replica) map[string]string {
	hosts := map[string]string{}
	for _, r := range slices.Concat(rs...) {
		hosts[r.Addr()] = "HEALTHY"
	}
	return hosts
}

// callCounter makes calls continuously and counts the responses per pod.
type callCounter struct {
	mu  sync.Mutex
	by  map[string]int
	n   int
	err error
}

// start makes calls on four goroutines until stop is called. The test fails if a call fails.
func (y *callCounter) start(t *testing.T, conn *grpc.ClientConn, service string) (stop func()) {
	end := make(chan struct{})
	var done sync.WaitGroup
	y.by = map[string]int{}
	for range 4 {
		done.Go(func() {
			for {
				select {
				case <-end:
					return
				default:
				}
				who, err := testbed.Call(t, conn, service)
				y.mu.Lock()
				y.n++
				y.by[who]++
				if err != nil && y.err == nil {
					y.err = fmt.Errorf("call %d of %s: %w", y.n, service, err)
				}
				failed := y.err != nil
				y.mu.Unlock()
				if failed {
					return
				}
			}
		})
	}
	stop = sync.OnceFunc(func() {
		close(end)
		done.Wait()
		if y.err != nil {
			t.Error(y.err)
		}
	})
	t.Cleanup(stop)
	return stop
}

// countNext waits for the given number of further calls and returns how many each pod served.
func (y *callCounter) countNext(t *testing.T, calls int) map[string]int {
	t.Helper()
	y.mu.Lock()
	y.by, y.n = map[string]int{}, 0
	y.mu.Unlock()
	var by map[string]int
	rig.Eventually(t, testbed.Timeout, func() error {
		y.mu.Lock()
		defer y.mu.Unlock()
		if y.err != nil {
			t.Fatal(y.err)
		}
		if y.n < calls {
			return fmt.Errorf("%d calls", y.n)
		}
		by = maps.Clone(y.by)
		return nil
	})
	return by
}

// checkEvenShares checks that all pods received the same share of the calls.
func checkEvenShares(t *testing.T, by map[string]int, pods []replica) {
	t.Helper()
	want := map[string]float64{}
	for _, p := range pods {
		want[p.Name] = 1 / float64(len(pods))
	}
	if err := rig.CheckShares(by, want); err != nil {
		t.Error(err)
	}
}

const replicas = 10

// Reflection is broken in the new revision. Its pods receive their share of calls as soon as they are Ready, so old
// pods are never overloaded. The service remains after the last old pod is gone, even with a new agent that never saw
// an old pod.
func TestRolloutWithBrokenReflectionKeepsServiceAndShares(t *testing.T) {
	for _, c := range []struct {
		name, api string
		option    func(*testing.T) grpc.ServerOption
		moved     bool
		knowledge string
	}{
		{"denied", "delta", func(*testing.T) grpc.ServerOption { return testbed.RefuseReflection(codes.PermissionDenied) }, false, "none"},
		{"failing", "sotw", func(*testing.T) grpc.ServerOption { return testbed.RefuseReflection(codes.Internal) }, false, "failed"},
		{"silent", "delta", func(t *testing.T) grpc.ServerOption {
			h := testbed.NewReflection()
			h.Hold()
			t.Cleanup(h.Release)
			return h.ServerOption()
		}, false, ""},
		{"moved to another port", "delta", func(*testing.T) grpc.ServerOption { return testbed.RefuseReflection(codes.PermissionDenied) }, true, "none"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			w, s, k := testbed.NewManifest(t), testbed.NewNode(t), testbed.NewCheckpoint(t)
			service := "shop.v1.Cart"
			var old, young []replica
			port := 0
			for i := range replicas {
				r := ServeRevision(w, 1, i, port, []string{service})
				old, port = append(old, r), r.Port()
			}
			w.Write()
			args := []string{"--source", w.Source(), "--state-dir", k.Dir}
			a := s.StartAgent(t, args...).WaitReady()
			e := s.StartSidecar(t, c.api, "prod/web")
			testbed.WaitAnsweredBy(t, e.Conn, service, podNames(old)...)
			e.WaitEndpoints("prod/"+service, endpointsOf(old))
			_, _ = testbed.Call(t, e.Conn, "shop.v1.Nobody") // may add a cluster for the unknown name
			before := e.ConfigDump()
			var y callCounter
			stop := y.start(t, e.Conn, service)

			option := c.option(t)
			if c.moved {
				port = 0
			}
			var ending sync.WaitGroup
			for i := range replicas {
				r := ServeRevision(w, 2, i, port, []string{service}, option)
				young, port = append(young, r), r.Port()
				w.Write()
				e.WaitEndpoints("prod/"+service, endpointsOf(old, young))
				checkEvenShares(t, y.countNext(t, 600), slices.Concat(old, young))

				testbed.Terminate(old[0].Pod)
				w.Write()
				ending.Go(old[0].GracefulStop)
				w.Remove(old[0].Pod)
				w.Write()
				old = old[1:]
				e.WaitEndpoints("prod/"+service, endpointsOf(old, young))
				checkEvenShares(t, y.countNext(t, 600), slices.Concat(old, young))
			}
			ending.Wait()

			checkInherited(t, a, service, young, c.knowledge)
			err := e.Conn.Invoke(t.Context(), "/shop.v1.Nobody/Say", &wrapperspb.StringValue{}, &emptypb.Empty{})
			if status.Code(err) != codes.Unavailable { // the new revision may serve it
				t.Errorf("a service that no pod is known to serve: %v", err)
			}
			checkDescribed(t, e.Conn, service)
			after := e.ConfigDump()
			delete(before, "dynamic_endpoint_configs prod/"+service)
			delete(after, "dynamic_endpoint_configs prod/"+service)
			testbed.CheckSame(t, "after the rollout", before, after)

			// A restarted agent restores the old revision's services from the checkpoint.
			a.Stop()
			a = s.StartAgent(t, args...).WaitReady()
			a.WaitAccepted("prod/web")
			checkInherited(t, a, service, young, c.knowledge)
			e.WaitEndpoints("prod/"+service, endpointsOf(young))
			y.countNext(t, 100)
			stop()
			e.CheckInSync()
		})
	}
}

func podNames(rs []replica) []string {
	var out []string
	for _, r := range rs {
		out = append(out, r.Name)
	}
	return out
}

// checkInherited waits until the pods of revision 2 inherit the service from revision 1, and checks that the CLI
// reports it.
func checkInherited(t *testing.T, a *testbed.Agent, service string, pods []replica, knowledge string) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		i := slices.IndexFunc(a.Services(), func(v resources.ServiceView) bool { return v.Name == service })
		if i < 0 {
			return errors.New("the service is not listed")
		}
		v := a.Services()[i]
		if len(v.Endpoints) != len(pods) || slices.ContainsFunc(v.Endpoints, func(e resources.EndpointView) bool { return e.State != "presumed" }) {
			return fmt.Errorf("endpoints %+v", v.Endpoints)
		}
		for _, o := range a.Owners() {
			if o.Key != "uid-cart-2/2" {
				continue
			}
			if knowledge != "" && o.Knowledge != knowledge || o.Origin != "" && o.Knowledge == "failed" || len(o.Services) > 0 ||
				len(o.Presumed) != 1 || o.Presumed[0].From != "uid-cart-1/1" || !slices.Equal(o.Presumed[0].Services, []string{service}) {
				return fmt.Errorf("owner %+v", o)
			}
			return nil
		}
		return errors.New("the owner is not listed")
	})
	why := "inherited from ReplicaSet/cart-1 (uid-cart-1/1) because discovery has not ruled it out: " + knowledge
	if out := a.Run("explain", "service", "-o", "wide", service); strings.Count(out, why) != len(pods) {
		t.Errorf("explain service says\n%s\nwithout %q for each pod", out, why)
	}
	out := a.Run("explain", "pod", "-o", "wide", "prod/"+pods[0].Name)
	if want := fmt.Sprintf("%s on port %d, %s", service, pods[0].Port(), why); !strings.Contains(out, want) || !strings.Contains(out, " serves "+service) {
		t.Errorf("explain pod says\n%s\nwithout %q", out, want)
	}
	if out := a.Run("diagnostics", "owners"); !strings.Contains(out, service+" (inherited)") {
		t.Errorf("owners says\n%s", out)
	}
}

// checkDescribed checks that reflection through the sidecar describes the service.
func checkDescribed(t *testing.T, conn *grpc.ClientConn, service string) {
	t.Helper()
	stream, err := reflectionv1.NewServerReflectionClient(conn).ServerReflectionInfo(testbed.WithTimeout(t))
	if err != nil {
		t.Fatal(err)
	}
	err = stream.Send(&reflectionv1.ServerReflectionRequest{
		MessageRequest: &reflectionv1.ServerReflectionRequest_FileContainingSymbol{FileContainingSymbol: service},
	})
	if err != nil {
		t.Fatal(err)
	}
	resp, err := stream.Recv()
	if err != nil || len(resp.GetFileDescriptorResponse().GetFileDescriptorProto()) == 0 {
		t.Errorf("reflection of %s: %v, %v", service, resp, err)
	}
}

// The new revision no longer serves shop.v1.Cart. Its pods leave the cluster as soon as reflection reveals that, and
// the old pods stay.
func TestRolloutThatDropsAServiceRemovesItsEndpoints(t *testing.T) {
	testbed.ForEachProtocol(t, func(t *testing.T, api string) {
		w, s := testbed.NewManifest(t), testbed.NewNode(t)
		h := testbed.NewReflection()
		var old, young []replica
		port := 0
		for i := range 3 {
			r := ServeRevision(w, 1, i, port, []string{"shop.v1.Cart", "shop.v1.Stock"})
			old, port = append(old, r), r.Port()
		}
		a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
		e := s.StartSidecar(t, api, "prod/web")
		e.WaitEndpoints("prod/shop.v1.Cart", endpointsOf(old))

		h.Hold()
		release := sync.OnceFunc(h.Release)
		defer release()
		young = append(young, ServeRevision(w, 2, 0, port, []string{"shop.v2.Cart", "shop.v1.Stock"}, h.ServerOption()))
		w.Write()
		h.WaitAsked(t)
		e.WaitEndpoints("prod/shop.v1.Cart", endpointsOf(old, young))
		release()
		e.WaitEndpoints("prod/shop.v1.Cart", endpointsOf(old))
		e.WaitEndpoints("prod/shop.v2.Cart", endpointsOf(young))
		e.WaitEndpoints("prod/shop.v1.Stock", endpointsOf(old, young))

		var y callCounter
		stop := y.start(t, e.Conn, "shop.v1.Stock")
		for i := range 2 {
			young = append(young, ServeRevision(w, 2, i+1, port, []string{"shop.v2.Cart", "shop.v1.Stock"}, h.ServerOption()))
			w.Write()
			e.WaitEndpoints("prod/shop.v2.Cart", endpointsOf(young))
			e.WaitEndpoints("prod/shop.v1.Cart", endpointsOf(old))
			y.countNext(t, 50)
			w.Remove(old[0].Pod)
			w.Write()
			old = old[1:]
			e.WaitEndpoints("prod/shop.v1.Cart", endpointsOf(old))
		}
		testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Cart", podNames(old)...)
		testbed.WaitAnsweredBy(t, e.Conn, "shop.v2.Cart", podNames(young)...)
		w.Remove(old[0].Pod)
		w.Write()
		e.WaitEndpoints("prod/shop.v1.Cart", map[string]string{})
		if _, err := testbed.Call(t, e.Conn, "shop.v1.Cart"); status.Code(err) != codes.Unavailable {
			t.Errorf("a service without pods: %v", err)
		}
		stop()
		for _, v := range a.Services() {
			for _, ep := range v.Endpoints {
				if ep.State != "serving" {
					t.Errorf("%s: %+v", v.Name, ep)
				}
			}
		}
		if out := a.Run("explain", "pod", "-o", "wide", "prod/cart-2-0"); strings.Contains(out, "inherited") {
			t.Errorf("explain pod says\n%s", out)
		}
		e.CheckInSync()
	})
}
