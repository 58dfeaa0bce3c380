//go:build integration

package explain_test

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// explainedFault is a reason why a call fails or reaches other pods than expected, with the
// text by which explain call names the reason.
type explainedFault struct {
	name      string
	from      string
	authority string
	path      string
	code      codes.Code
	says      string // part of the first line
	// by selects how the test makes the real call whose code it compares: through Envoy, on unknown.sock, or not at
	// all.
	by string
}

const (
	byEnvoy   = "Envoy"
	byUnknown = "unknown.sock"
	notCalled = ""
)

// listenRaw listens on a new address until the test ends. serve handles the connections, without gRPC.
func listenRaw(t *testing.T, serve func(net.Listener)) *net.TCPAddr {
	t.Helper()
	l, err := net.Listen("tcp", testbed.NextAddr()+":0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	serve(l)
	return l.Addr().(*net.TCPAddr)
}

// startHTTPServer starts a server that speaks HTTP/1 only.
func startHTTPServer(t *testing.T, start func(*httptest.Server)) *net.TCPAddr {
	return listenRaw(t, func(l net.Listener) {
		s := httptest.NewUnstartedServer(http.NotFoundHandler())
		s.Config.ErrorLog = nil
		s.Listener.Close()
		s.Listener = l
		start(s)
		t.Cleanup(s.Close)
	})
}

// startSilentServer starts a server that accepts connections and sends nothing.
func startSilentServer(t *testing.T) *net.TCPAddr {
	return listenRaw(t, func(l net.Listener) {
		done := make(chan struct{})
		go func() {
			defer close(done)
			var held []net.Conn
			for {
				c, err := l.Accept()
				if err != nil {
					break
				}
				held = append(held, c)
			}
			for _, c := range held {
				c.Close()
			}
		}()
		t.Cleanup(func() { l.Close(); <-done })
	})
}

// neverAnswer is a stream interceptor that blocks until the client ends the stream.
func neverAnswer(_ any, s grpc.ServerStream, _ *grpc.StreamServerInfo, _ grpc.StreamHandler) error {
	<-s.Context().Done()
	return nil
}

// faultSetup is an agent with pods for all faults. Each fault has its own namespace, except for the faults in prod,
// which an Envoy calls.
type faultSetup struct {
	*testbed.Manifest
	node    *testbed.Node
	agent   *testbed.Agent
	envoy   *testbed.Sidecar
	changes []func() // to the pods, once all services are served
	faults  []explainedFault
}

func (w *faultSetup) addFault(f explainedFault) { w.faults = append(w.faults, f) }

// addLonePod adds a fault whose pod, at the address, is the only one of its namespace.
func (w *faultSetup) addLonePod(ns string, at *net.TCPAddr, change func(*corev1.Pod), c codes.Code, says string) {
	p := testbed.NewPod(ns+"-1-a", at.IP.String(), at.Port)
	p.Namespace = ns
	if change != nil {
		change(p)
	}
	w.Add(p)
	w.addFault(explainedFault{name: ns, from: ns + "/caller", path: "/shop.Web/Say", code: c, says: says, by: byUnknown})
}

// serveThenChange adds a pod of namespace prod that serves the service. The pod is changed once
// all clients know the service.
func (w *faultSetup) serveThenChange(id, service string, change func(*corev1.Pod)) *corev1.Pod {
	p, _ := w.Serve(id, []string{service})
	if change != nil {
		w.changes = append(w.changes, func() { change(p) })
	}
	return p
}

func (w *faultSetup) unservedFaults() {
	t := w.T
	none := &net.TCPAddr{IP: net.ParseIP(testbed.NextAddr()), Port: 50051} // no server listens
	w.addLonePod("unready", none, testbed.SetNotReady, codes.Unavailable, "discovery has not run for ReplicaSet/unready-1: pod unready/unready-1-a (is not ready)")
	w.addLonePod("noip", none, func(p *corev1.Pod) { p.Status.PodIP, p.Status.PodIPs = "", nil }, codes.Unavailable, "pod noip/noip-1-a (has no address)")
	w.addLonePod("nohint", none, func(p *corev1.Pod) { p.Spec.Containers[0].Ports[0].Name = "api" }, codes.Unimplemented, "ReplicaSet/nohint-1: no port is marked as gRPC")
	w.addLonePod("optout", none, func(p *corev1.Pod) {
		p.Annotations = map[string]string{"fingerpost.dev/collect": "false"}
	}, codes.Unavailable, "ReplicaSet/optout-1: discovery is disabled by annotation")
	w.addLonePod("hostnet", none, func(p *corev1.Pod) { p.Spec.HostNetwork = true }, codes.Unavailable, "ReplicaSet/hostnet-1: hostNetwork pods are not queried unless they opt in")
	w.addLonePod("refused", none, nil, codes.Unavailable, "discovery of ReplicaSet/refused-1 failed: port 50051: refused")
	w.addLonePod("silent", startSilentServer(t), nil, codes.Unavailable, "discovery of ReplicaSet/silent-1 failed: port ")
	w.addLonePod("tls", startHTTPServer(t, (*httptest.Server).StartTLS), nil, codes.Unimplemented, ": tls")
	w.addLonePod("http1", startHTTPServer(t, (*httptest.Server).Start), nil, codes.Unimplemented, ": not-grpc")
	w.addLonePod("denied", startWithoutReflection(t, codes.PermissionDenied), nil, codes.Unavailable, ": denied")
	w.addLonePod("noreflection", startWithoutReflection(t, codes.Unimplemented), nil, codes.Unavailable, ": no-reflection")
	w.addLonePod("completed", none, func(p *corev1.Pod) { p.Status.Phase = corev1.PodSucceeded }, codes.Unimplemented, "pod completed/completed-1-a (has finished)")
}

// startWithoutReflection starts a gRPC server whose reflection service fails with the code.
func startWithoutReflection(t *testing.T, c codes.Code) *net.TCPAddr {
	s := testbed.StartServer(t, "refusing", 0, []string{"shop.Web"}, testbed.RefuseReflection(c))
	return &net.TCPAddr{IP: net.ParseIP(s.IP()), Port: s.Port()}
}

func (w *faultSetup) namedFaults() {
	elsewhere := func(ns, id, service string) *corev1.Pod {
		p, _ := w.Serve(id, []string{service})
		p.Namespace = ns
		return p
	}
	elsewhere("typo", "typo-1-a", "shop.v1.Checkout")
	w.addFault(explainedFault{name: "typo", from: "typo/caller", path: "/shop.v1.Chekout/Say", code: codes.Unimplemented, says: "did you mean shop.v1.Checkout?", by: byUnknown})
	w.addFault(explainedFault{name: "another version", from: "typo/caller", path: "/shop.v2beta1.Checkout/Say", code: codes.Unimplemented, says: "did you mean shop.v1.Checkout?", by: byUnknown})
	elsewhere("back", "back-1-a", "shop.Back")
	w.addFault(explainedFault{name: "not exported", from: "front/caller", path: "/shop.Back/Say", code: codes.Unimplemented, says: "namespace back serves it but does not export it to front", by: byUnknown})
	elsewhere("give", "give-1-a", "shop.Give").Annotations = map[string]string{"fingerpost.dev/export-to": "take"}
	w.addFault(explainedFault{name: "exported to a namespace without clients", from: "take/ghost", path: "/shop.Give/Say", code: codes.Unavailable, says: "with a sidecar the result would be OK: routed to 1 endpoint of ReplicaSet/give of namespace give"})
	w.addFault(explainedFault{name: "served by no workload", from: "front/caller", path: "/shop.Nobody/Say", code: codes.Unimplemented, says: "discovery is complete for all workloads in the namespace", by: byUnknown})
	elsewhere("nack", "nack-1-a", "shop.Web")
	w.addFault(explainedFault{name: "client rejected the cluster", from: "nack/caller", path: "/shop.Web/Say", code: codes.Unavailable, says: "the client rejected the cluster of nack/shop.Web: shop.Web is not to my taste", by: byUnknown})
	elsewhere("mute", "mute-1-a", "shop.Web")
	w.addFault(explainedFault{name: "client does not acknowledge", from: "mute/caller", path: "/shop.Web/Say", code: codes.Unavailable, says: "the client has not received the cluster of mute/shop.Web yet: sent, not acknowledged", by: byUnknown})
	elsewhere("lone", "lone-1-a", "shop.Web")
	lone := w.Add(testbed.NewPod("lonely-1-a", testbed.NextAddr(), 80))
	lone.Namespace, lone.Spec.Containers[0].Ports[0].Name = "lone", "http"
	far := w.Add(testbed.NewPod("far-1-a", testbed.NextAddr(), 80))
	far.Namespace, far.Spec.NodeName, far.Spec.Containers[0].Ports[0].Name = "lone", "n2", "http"
	w.addFault(explainedFault{name: "no client", from: "lone/lonely-1-a", path: "/shop.Web/Say", code: codes.Unavailable, says: "the pod has no sidecar connected to this agent"})
	w.addFault(explainedFault{name: "no such pod", from: "lone/ghost", path: "/shop.Web/Say", code: codes.Unavailable, says: "pod lone/ghost not found"})
	w.addFault(explainedFault{name: "malformed path", from: "prod/web", path: "/a/b/c", code: codes.Unimplemented, says: `malformed path "/a/b/c"`, by: byEnvoy})
	w.addFault(explainedFault{name: "infrastructure", from: "prod/web", path: "/grpc.health.v1.Health/Check", code: codes.Unimplemented, says: "an infrastructure service, which is never routed by service name", by: byEnvoy})
	w.addFault(explainedFault{name: "authority of nothing", from: "prod/web", authority: "cart.prod:50051", path: "/shop.Fine/Say", code: codes.Unavailable, says: `authority "cart.prod:50051": no Service or headless Service pod`, by: byEnvoy})
	w.addFault(explainedFault{name: "authority of a Service", from: "prod/web", authority: "model", path: "/shop.Model/Say", code: codes.Unavailable, says: "no pod of port 80 of Service prod/model can receive the call", by: byEnvoy})
}

// authorities adds calls with each form of the sidecar's own authority, and with some that only
// look like it.
func (w *faultSetup) authorities() {
	for authority, c := range map[string]codes.Code{
		"localhost": codes.OK, "LocalHost.:80": codes.OK, "[::1]:15001": codes.OK, "127.0.0.1": codes.OK,
		"127.0.0.2": codes.Unavailable, "localhost..": codes.Unavailable, "localhost.prod": codes.Unavailable,
	} {
		says := "routed to 1 endpoint of ReplicaSet/fine"
		if c != codes.OK {
			says = fmt.Sprintf("authority %q: ", authority)
		}
		w.addFault(explainedFault{name: "authority " + authority, from: "prod/web", authority: authority, path: "/shop.Fine/Say", code: c, says: says, by: byEnvoy})
	}
}

// providedFaults adds the faults of services that the agent knows.
func (w *faultSetup) providedFaults() {
	prod := func(name, path string, c codes.Code, says string) {
		w.addFault(explainedFault{name: name, from: "prod/web", path: path, code: c, says: says, by: byEnvoy})
	}
	w.serveThenChange("fine-1-a", "shop.Fine", nil)
	prod("nothing is wrong", "/shop.Fine/Say", codes.OK, "routed to 1 endpoint of ReplicaSet/fine")
	prod("no such method", "/shop.Fine/Nothing", codes.Unimplemented, "do not implement method Nothing of shop.Fine (available: Chat; Say; Watch)")
	w.serveThenChange("late-1-a", "shop.NotReady", testbed.SetNotReady)
	prod("is not Ready any more", "/shop.NotReady/Say", codes.Unavailable, "no pod of ReplicaSet/late can receive the call: pod prod/late-1-a (is not ready)")
	w.serveThenChange("term-1-a", "shop.Terminating", func(p *corev1.Pod) { testbed.SetNotReady(p); testbed.Terminate(p) })
	prod("terminating", "/shop.Terminating/Say", codes.Unavailable, "pod prod/term-1-a (is terminating and not ready)")
	w.serveThenChange("evicted-1-a", "shop.Evicted", func(p *corev1.Pod) { p.Status.Phase = corev1.PodFailed })
	prod("evicted", "/shop.Evicted/Say", codes.Unavailable, "pod prod/evicted-1-a (has failed)")
	w.serveThenChange("drain-1-a", "shop.Draining", testbed.Terminate)
	prod("all are draining", "/shop.Draining/Say", codes.OK, "routed to 1 endpoint of ReplicaSet/drain, all draining")
	w.serveThenChange("zero-1-a", "shop.Zero", func(p *corev1.Pod) { w.Remove(p) })
	prod("scaled to zero", "/shop.Zero/Say", codes.Unavailable, "no pod of ReplicaSet/zero can receive the call: it has no pods (scaled to zero")

	before := w.serveThenChange("next-1-a", "shop.Next", func(p *corev1.Pod) { w.Remove(p) })
	mute, _ := w.Serve("next-2-a", []string{"shop.Next"}, testbed.RefuseReflection(codes.PermissionDenied))
	before.CreationTimestamp, mute.CreationTimestamp = metav1.NewTime(time.Unix(1, 0)), metav1.NewTime(time.Unix(2, 0))
	prod("inherited", "/shop.Next/Say", codes.OK, "routed to 1 endpoint of ReplicaSet/next; 1 of them inherited from the previous revision")

	owner := w.serveThenChange("model-1-a", "shop.Model", func(p *corev1.Pod) { w.Remove(p) })
	rival, _ := w.Serve("rival-1-a", []string{"shop.Model"})
	w.Objects = slices.Concat(testbed.NewService("model", 1, "api", owner), testbed.NewService("rival", 2, "api", rival))
	prod("conflicting provider only", "/shop.Model/Say", codes.Unavailable, "ReplicaSet/rival also serves it, but receives no calls routed by service name")

	image := func(p *corev1.Pod, digest string) {
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "app", ImageID: "example/app@sha256:" + digest}}
	}
	one, _ := w.Serve("mixed-1-a", []string{"shop.Mixed"})
	two, _ := w.Serve("mixed-1-b", []string{"shop.Other"})
	image(one, "1")
	image(two, "2")
	prod("heterogeneous", "/shop.Mixed/Say", codes.OK, "excluded: pod prod/mixed-1-b (the pods of its revision run different images, and discovery on this pod's images did not find shop.Mixed")

	old, sampled := w.Serve("shared-1-a", []string{"shop.Shared"})
	fresh := w.Add(testbed.NewPod("shared-1-b", sampled.IP(), sampled.Port()))
	old.CreationTimestamp, fresh.CreationTimestamp = metav1.NewTime(time.Unix(1, 0)), metav1.NewTime(time.Unix(2, 0))
	prod("address of another", "/shop.Shared/Say", codes.OK, "excluded: pod prod/shared-1-a (its IP address is in use by another running pod, prod/shared-1-b)")
}
