//go:build integration

package endpoints_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

func TestOlderServiceStaysTheProviderOverRolloutsAndRestarts(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	names := []string{"model.Predict"}
	alpha, _ := w.Serve("alpha-1-a", names)
	zulu, _ := w.Serve("zulu-1-a", names)
	write := func(alphas, zulus []*corev1.Pod) {
		w.Pods = slices.Concat(alphas, zulus)
		w.Objects = slices.Concat(testbed.NewService("alpha", 2, "api", alphas...), testbed.NewService("zulu", 1, "api", zulus...))
		w.Write()
	}
	write([]*corev1.Pod{alpha}, []*corev1.Pod{zulu})
	a := s.StartAgent(t, "--source", w.Source()).WaitReady()
	a.WaitProvider("model.Predict", "zulu-1-a, 1 conflicting")
	c := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true})
	c.MustSubscribe(xds.Cluster)
	c.MustSubscribe(xds.Endpoint, "prod/model.Predict")
	c.WaitEndpoints("prod/model.Predict", testbed.AddressOf(zulu))

	explained := a.Run("explain", "service", "-o", "wide", "model.Predict")
	for _, want := range []string{"ReplicaSet/alpha-1 also serves it", "order 1: ReplicaSet/zulu, behind Service zulu (created 2026-05-01T12:01:00Z)", "order 2: ReplicaSet/alpha, behind Service alpha"} {
		if !strings.Contains(explained, want) {
			t.Errorf("explain service does not say %q:\n%s", want, explained)
		}
	}
	if got := a.Run("explain", "pod", "-o", "wide", "prod/alpha-1-a"); !strings.Contains(got, "endpoint of prod/alpha") || !strings.Contains(got, "calls to model.Predict are routed to its provider uid-zulu-1/1") {
		t.Errorf("explain pod:\n%s", got)
	}

	// Roll out each workload: the new pod runs next to the old one, then replaces it.
	alpha2, _ := w.Serve("alpha-2-a", names)
	write([]*corev1.Pod{alpha, alpha2}, []*corev1.Pod{zulu})
	a.WaitProvider("model.Predict", "zulu-1-a, 2 conflicting")
	write([]*corev1.Pod{alpha2}, []*corev1.Pod{zulu})
	a.WaitProvider("model.Predict", "zulu-1-a, 1 conflicting")
	zulu2, _ := w.Serve("zulu-2-a", names)
	write([]*corev1.Pod{alpha2}, []*corev1.Pod{zulu, zulu2})
	a.WaitProvider("model.Predict", "zulu-1-a zulu-2-a, 1 conflicting")
	write([]*corev1.Pod{alpha2}, []*corev1.Pod{zulu2})
	a.WaitProvider("model.Predict", "zulu-2-a, 1 conflicting")
	c.WaitEndpoints("prod/model.Predict", testbed.AddressOf(zulu2))

	// While the provider is scaled to zero, the conflicting provider gets no calls.
	write([]*corev1.Pod{alpha2}, nil)
	a.WaitProvider("model.Predict", ", 1 conflicting")
	write([]*corev1.Pod{alpha2}, []*corev1.Pod{zulu2})
	a.WaitProvider("model.Predict", "zulu-2-a, 1 conflicting")

	if got := c.Removals(); len(got) != 0 {
		t.Errorf("removed: %v", got)
	}

	for range 2 {
		a.Stop()
		a = s.StartAgent(t, "--source", w.Source()).WaitReady()
		a.WaitProvider("model.Predict", "zulu-2-a, 1 conflicting")
	}
	c = testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true})
	c.MustSubscribe(xds.Cluster)
	c.MustSubscribe(xds.Endpoint, "prod/model.Predict")
	c.WaitEndpoints("prod/model.Predict", testbed.AddressOf(zulu2))
	// The oldest Service wins. The Service that replaces zulu is newer than alpha.
	w.Objects = slices.Concat(testbed.NewService("alpha", 2, "api", alpha2), testbed.NewService("zulu", 3, "api", zulu2))
	w.Write()
	a.WaitProvider("model.Predict", "alpha-2-a, 1 conflicting")
	c.WaitEndpoints("prod/model.Predict", testbed.AddressOf(alpha2))
}

func TestCanaryBehindTheSameServiceGetsCalls(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	stable, _ := w.Serve("web-1-a", []string{"shop.Web"})
	canary, _ := w.Serve("canary-1-a", []string{"shop.Web", "shop.New"})
	stranger, _ := w.Serve("aaa-1-a", []string{"shop.Web"})
	w.Objects = slices.Concat(testbed.NewService("web", 1, "api", stable, canary), testbed.NewService("other", 2, "api", stranger))
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	a.WaitProvider("shop.Web", "canary-1-a web-1-a, 1 conflicting")
	a.WaitProvider("shop.New", "canary-1-a, 0 conflicting")
	c := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true})
	c.MustSubscribe(xds.Cluster)
	c.MustSubscribe(xds.Endpoint, "prod/shop.Web")
	c.WaitEndpoints("prod/shop.Web", testbed.AddressOf(stable), testbed.AddressOf(canary))
}

// A Service without a selector has endpoints that are not pods. An annotation declares their services, so they receive
// calls without being queried by reflection.
func TestEndpointsWithoutPodsAreCalledAndNeverQueried(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	r := testbed.NewReflection()
	server := testbed.StartServer(t, "bank", 0, []string{"bank.Accounts"}, r.ServerOption())
	at := testbed.NewPod("bank-1-a", server.IP(), server.Port())
	bank := testbed.NewService("bank", 1, "api", at)
	svc, slice := bank[0].(*corev1.Service), bank[1].(*discoveryv1.EndpointSlice)
	svc.Spec.Selector, svc.Annotations = nil, map[string]string{"fingerpost.dev/services": "bank.Accounts"}
	slice.Endpoints[0].TargetRef = nil
	w.Objects = bank
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	e := s.StartSidecar(t, "delta", "prod/web")
	testbed.WaitAnsweredBy(t, e.Conn, "bank.Accounts", "bank")
	a.WaitProvider("bank.Accounts", "bank@"+server.IP()+", 0 conflicting")
	if n := r.Streams(); n != 0 {
		t.Errorf("the endpoint was queried %d times by reflection", n)
	}
	slice.Endpoints = nil
	w.Write()
	a.WaitProvider("bank.Accounts", ", 0 conflicting")
}

func TestServicePortMarksPodPortsAsGRPC(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	bare := func(id string, services ...string) *corev1.Pod {
		p, _ := w.Serve(id, services)
		p.Spec.Containers[0].Ports[0].Name = "api"
		return p
	}
	named, proto, none := bare("named-1-a", "shop.Named"), bare("proto-1-a", "shop.Proto"), bare("none-1-a", "shop.None")
	h2c := testbed.NewService("proto", 1, "api", proto)
	h2c[0].(*corev1.Service).Spec.Ports[0].AppProtocol = testbed.Ptr("kubernetes.io/h2c")
	w.Objects = slices.Concat(testbed.NewService("named", 1, "grpc-api", named), h2c, testbed.NewService("none", 1, "api", none))
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	// The agent is ready, so it has read all Services.
	for name, want := range map[string]string{"shop.Named": "named-1-a, 0 conflicting", "shop.Proto": "proto-1-a, 0 conflicting", "shop.None": "nobody"} {
		if got := a.Provider(name); got != want {
			t.Errorf("%s is provided by %s, want %s", name, got, want)
		}
	}
	if got := a.Run("explain", "pod", "-o", "wide", "prod/none-1-a"); !strings.Contains(got, "no port is marked as gRPC") {
		t.Errorf("explain pod:\n%s", got)
	}
	if got := a.Run("explain", "pod", "-o", "wide", "prod/named-1-a"); !strings.Contains(got, "port name of Service named") {
		t.Errorf("explain pod:\n%s", got)
	}
	// A Service that is created later marks the port as gRPC.
	w.Objects = append(w.Objects, testbed.NewService("late", 2, "grpc", none)...)
	w.Write()
	a.WaitProvider("shop.None", "none-1-a, 0 conflicting")
}

// A real API server rejects loopback addresses in EndpointSlices, so the pods use other addresses and declare their
// services.
func TestServicesOfTheAPIServerDecideTheProvider(t *testing.T) {
	c := testbed.NewCluster(t)
	declare := func(id, addr string) *corev1.Pod {
		p := testbed.NewPod(id, "", 50051)
		p.Annotations = map[string]string{"fingerpost.dev/services": "50051=shop.Web"}
		return c.Create(p, addr)
	}
	create := func(objects []any) {
		t.Helper()
		for _, o := range objects {
			var err error
			switch o := o.(type) {
			case *corev1.Service:
				o.Namespace, o.Spec.ClusterIP = c.NS, ""
				_, err = c.Client.CoreV1().Services(c.NS).Create(t.Context(), o, metav1.CreateOptions{})
			case *discoveryv1.EndpointSlice:
				o.Namespace = c.NS
				_, err = c.Client.DiscoveryV1().EndpointSlices(c.NS).Create(t.Context(), o, metav1.CreateOptions{})
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	alpha, zulu := declare("alpha-1-a", "192.0.2.1"), declare("zulu-1-a", "192.0.2.2")
	create(testbed.NewService("alpha-of-zulu", 0, "api", zulu))
	s := testbed.NewNode(t)
	a := s.StartAgent(t, c.SourceArgs()...).WaitReady()
	// The agent is ready, so it knows the listed Service and its provider.
	if got, want := a.ProviderIn(c.NS, "shop.Web"), "zulu-1-a, 1 conflicting"; got != want {
		t.Errorf("provided by %s, want %s", got, want)
	}
	// The second Service may be created within the same second. Ties are broken by name, which favors the first.
	create(testbed.NewService("zulu-of-alpha", 0, "api", alpha))
	rig.Eventually(t, testbed.Timeout, func() error {
		if got := a.Run("explain", "pod", "-o", "wide", c.NS+"/alpha-1-a"); !strings.Contains(got, "endpoint of "+c.NS+"/zulu-of-alpha, which targets port 50051") {
			return fmt.Errorf("explain pod:\n%s", got)
		}
		return nil
	})
	if got, want := a.ProviderIn(c.NS, "shop.Web"), "zulu-1-a, 1 conflicting"; got != want {
		t.Errorf("provided by %s, want %s", got, want)
	}
	if err := c.Client.CoreV1().Services(c.NS).Delete(t.Context(), "alpha-of-zulu", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	a.WaitProviderIn(c.NS, "shop.Web", "alpha-1-a, 1 conflicting")
	if st := a.Status(); st.Source.Error != "" {
		t.Errorf("status: %+v", st.Source)
	}
}
