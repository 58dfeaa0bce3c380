//go:build integration

package diagnosis_test

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// repeat calls f ten times per second, until the test ends.
func repeat(t *testing.T, f func()) {
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		for t.Context().Err() == nil {
			f()
			time.Sleep(100 * time.Millisecond)
		}
	})
}

// keepTrying makes calls that may fail, until the test ends.
func keepTrying(t *testing.T, conn *grpc.ClientConn) {
	repeat(t, func() {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, _ = demo.Say(ctx, conn, cartService)
	})
}

// waitForWarnings waits until check has a warning with all texts of each wanted list, and no other warning about calls.
func waitForWarnings(t *testing.T, g *target, wanted ...[]string) {
	t.Helper()
	codes := []string{"connections-failing", "target-unknown", "calls-failing"}
	var output string
	rig.Eventually(t, 2*testbed.Timeout, func() error {
		raw, _ := g.run(t, "check -o json", g.checkFlags...)
		var report preflight.Report
		must(t, json.NewDecoder(strings.NewReader(raw)).Decode(&report))
		var warnings []string
		for _, f := range report.Findings {
			if slices.Contains(codes, f.Code) {
				warnings = append(warnings, fmt.Sprintf("%s: %s; %s", f.Code, f.Found, f.Means))
			}
		}
		output = strings.Join(warnings, "\n")
		for _, texts := range wanted {
			hasAll := func(warning string) bool {
				return !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(warning, text) })
			}
			if !slices.ContainsFunc(warnings, hasAll) {
				return fmt.Errorf("no warning has %q:\n%s", texts, output)
			}
		}
		if len(warnings) != len(wanted) {
			return fmt.Errorf("got %d warnings, want %d:\n%s", len(warnings), len(wanted), output)
		}
		return nil
	})
	t.Log(output)
}

// The Service idle has no pods either, but nobody calls it.
func serviceWithWrongSelector(t *testing.T) *scene {
	n := newServiceNode(t)
	n.serve("cart", mtls.Disabled, 1)
	misspelled := newService("cart", "grpc", "")
	misspelled.Spec.Selector["app"] = "carts"
	service := n.create(misspelled)
	n.create(newService("idle", "grpc", ""))
	n.serve("orders", mtls.Disabled, 1)
	orders := addressOf(n.create(newService("orders", "grpc", "")))
	client := n.NewPod("web-1-a", mtls.Disabled).StartSidecar()
	client.WaitRedirected(orders)
	return &scene{
		target: podTarget(n.TLSNode, client),
		cause:  func() { keepTrying(t, client.Dial(addressOf(service))) },
		says:   []string{"Service " + n.API.NS + "/cart are refused", "no pod matches the selector app=carts"},
		spares: []string{"idle", "orders"},
		remedy: func() {
			service.Spec.Selector["app"] = "cart"
			_, err := n.API.Client.CoreV1().Services(n.API.NS).Update(t.Context(), service, metav1.UpdateOptions{})
			must(t, err)
			must(t, n.API.Client.DiscoveryV1().EndpointSlices(n.API.NS).Delete(t.Context(), "cart", metav1.DeleteOptions{}))
			n.createSlice(service)
		},
	}
}

func TestFailedConnectionsAreNamedWithTheirCause(t *testing.T) {
	n := newServiceNode(t)
	expose := func(name, portName string, pod *testbed.TLSPod) string {
		ports := []corev1.ServicePort{{Name: portName, Port: serverPort}}
		return fmt.Sprintf("%s:%d", n.Expose(name, corev1.ServiceSpec{Ports: ports}, pod), serverPort)
	}
	grpcPod := func(name string) *testbed.TLSPod { return n.NewPod(name+"-1-a", mtls.Disabled).Serve(cartService) }
	httpPod := func(name string, start func(*httptest.Server)) *testbed.TLSPod {
		pod := n.NewPod(name+"-1-a", mtls.Disabled)
		server := &httptest.Server{Config: &http.Server{Handler: http.NotFoundHandler()}, EnableHTTP2: true}
		server.Config.ErrorLog = log.New(io.Discard, "", 0)
		server.Listener = rig.Listen(t, pod.Network, fmt.Sprintf("%s:%d", pod.IP, serverPort))
		start(server)
		t.Cleanup(server.Close)
		return pod.SetReady()
	}
	cart := expose("cart", "grpc", grpcPod("cart"))
	plain := expose("plain", "grpc", grpcPod("plain"))
	rest := expose("rest", "api", httpPod("rest", (*httptest.Server).Start))
	secure := expose("secure", "api", httpPod("secure", (*httptest.Server).StartTLS))
	unmark := func(p *corev1.Pod) { p.Spec.Containers[0].Ports[0].Name = "api" }
	dead := expose("dead", "api", n.NewPod("dead-1-a", mtls.Disabled, unmark).SetReady())
	tunneled := expose("tunneled", "grpc", n.NewPod("tunneled-1-a", mtls.Permissive).StartSidecar().Serve(cartService))

	dialTLS := func(from *testbed.TLSPod, address string) *grpc.ClientConn {
		conn, err := grpc.NewClient("passthrough:///"+address,
			grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{InsecureSkipVerify: true})),
			grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
				return from.Network.Dial(ctx, "tcp", address)
			}))
		must(t, err)
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	healthy := n.NewPod("healthy-1-a", mtls.Disabled).StartSidecar()
	healthy.WaitRedirected(cart)
	callInBackground(t, healthy.Dial(cart))
	keepTrying(t, dialTLS(healthy, secure))
	repeat(t, func() { // TCP health checks
		for _, address := range []string{cart, rest, secure} {
			if conn, err := healthy.Network.Dial(t.Context(), "tcp", address); err == nil {
				conn.Close()
			}
		}
	})
	once := healthy.Dial(dead)
	once.Connect()
	once.WaitForStateChange(t.Context(), once.GetState())
	once.Close()

	strict := n.NewPod("strict-1-a", mtls.Strict).StartSidecar()
	strict.WaitRedirected(tunneled)
	strict.Sidecar.Stop()
	keepTrying(t, strict.Dial(tunneled))

	web := n.NewPod("web-1-a", mtls.Disabled).StartSidecar()
	web.WaitRedirected(plain)
	keepTrying(t, dialTLS(web, plain))
	for _, address := range []string{strings.Replace(cart, ":50051", ":50052", 1), rest, secure, dead} {
		keepTrying(t, web.Dial(address))
	}
	g := podTarget(n.TLSNode, web)
	waitForWarnings(t, &g,
		[]string{web.ID, "port 50052 of Service " + n.API.NS + "/cart", "dial cart." + n.API.NS + ":50051"},
		[]string{web.ID, "/plain ", "the client uses TLS", "use plaintext credentials"},
		[]string{web.ID, "/rest fail, because the client uses plaintext HTTP/2", "does not serve gRPC"},
		[]string{web.ID, "/secure ", "expects TLS"},
		[]string{web.ID, "/dead are refused", "listens on 0.0.0.0"},
		[]string{strict.ID, "/tunneled are refused", "its sidecar is not listening"})
	if output, _ := g.run(t, "top --by connection"); !strings.Contains(output, " not http2") {
		t.Errorf("top does not count the failed connections:\n%s", output)
	}
}

func plaintextCallerOfAStrictPod(t *testing.T) *scene {
	n := testbed.NewTLSNode(t, nil)
	cart := n.NewPod("cart-1-a", mtls.Strict).StartSidecar().Serve(cartService)
	web := n.NewPod("web-1-a", mtls.Disabled, func(p *corev1.Pod) { delete(p.Labels, mtls.Label) })
	address := cart.IP + ":50051"
	testbed.WaitAnsweredBy(t, n.NewPod("pay-1-a", mtls.Permissive).StartSidecar().Dial(address), cartService, "cart-1-a")
	return &scene{
		target: podTarget(n, cart),
		cause:  web.Dial(address).Connect,
		says:   []string{"from Deployment/web to port 50051 of Deployment/cart", "the caller has no sidecar"},
		spares: []string{"pay"},
		remedy: func() {
			replacement := n.NewPod("web-2-a", mtls.Permissive).StartSidecar()
			n.API.Remove(t, web.Pod)
			testbed.WaitAnsweredBy(t, replacement.Dial(address), cartService, "cart-1-a")
		},
	}
}
