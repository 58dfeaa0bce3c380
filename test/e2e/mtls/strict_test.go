//go:build integration

package mtls_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// waitRefused waits until a call fails, and returns its status.
func waitRefused(t *testing.T, conn *grpc.ClientConn, service string) (s *status.Status) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		pod, err := demo.Say(ctx, conn, service)
		if s = status.Convert(err); err == nil {
			return fmt.Errorf("%s answers", pod)
		}
		return nil
	})
	return s
}

func TestNamespaceBecomesStrictAndPermissiveAgain(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	cart, stock := startServer(n, "cart-1-a", "", cartService), startServer(n, "stock-1-a", mtls.Disabled, stockService)
	cartIP, stockIP := n.AddService("cart", cart), n.AddService("stock", stock)
	web, legacy := n.NewPod("web-1-a", "").StartSidecar(), n.NewPod("legacy-1-a", mtls.Disabled)
	toCart, toStock, direct := web.Dial(cartIP), web.Dial(stockIP), legacy.Dial(cart.IP+":50051")
	// Each response contains the name of its pod.
	captured := n.Network.Capture(t, web.Link, "-1-a")
	waitSeenAs(t, toStock, stockService, map[string]string{"stock-1-a": plaintext})
	waitSeenAs(t, toCart, cartService, map[string]string{"cart-1-a": "web"})
	waitSeenAs(t, direct, cartService, map[string]string{"cart-1-a": plaintext})
	waitOutput(n, "tls status", `cart-1-a: strict mode would reject \S+/legacy-1-a on port 50051`, `web-1-a: strict mode would reject its calls to \S+/stock`)
	if _, plain := captured(); plain == 0 {
		t.Fatal("the capture does not see plaintext")
	}
	stream := testbed.OpenStreamTo(t, toCart, cartService, "cart-1-a")
	answered, stop := callEncrypted(t, toCart, cartService)
	defer stop()

	n.LabelNamespace(mtls.Strict)
	checkStrict := func() {
		t.Helper()
		for _, conn := range []*grpc.ClientConn{toStock, web.Dial(stockIP), web.Sidecar.Conn} {
			if s := waitRefused(t, conn, stockService); s.Code() != codes.Unavailable || !strings.Contains(s.Message(), "strict mode") {
				t.Errorf("a call to a workload without TLS gets %v", s)
			}
		}
		waitRefused(t, direct, cartService)
		testbed.WaitMoreCalls(t, answered)
	}
	checkStrict()
	captured = n.Network.Capture(t, web.Link, "-1-a")
	testbed.WaitAnsweredBy(t, testbed.Dial(t, "passthrough:///"+cart.IP+":50051"), cartService, "cart-1-a") // as the kubelet
	waitOutput(n, "tls status", `cart-1-a +strict`, `cart-1-a: strict mode rejects \S+/legacy-1-a`, `stock-1-a: the namespace is strict`)
	waitOutput(n, "explain call -o wide /shop.v1.Stock/Say --authority stock:80 --from "+web.ID, `UNAVAILABLE`, `the caller is in strict mode`)
	waitOutput(n, "explain call -o wide /shop.v1.Cart/Say --authority cart:80 --from "+legacy.ID, `UNAVAILABLE`, `rejects plaintext`)
	n.Agent.Kill()
	checkStrict()
	_, stopStock := testbed.RepeatCall(t, func(int64) error {
		if pod, err := testbed.Call(t, toStock, stockService); err == nil {
			return fmt.Errorf("%s answers while the agent starts", pod)
		}
		return nil
	})
	n.RestartAgent()
	n.Agent.WaitAccepted(web.ID, "sds", "eds")
	checkStrict()
	stopStock()
	if packets, plain := captured(); packets < 100 || plain > 0 {
		t.Errorf("%d of %d packets of the strict pod have plaintext", plain, packets)
	}

	n.LabelNamespace(mtls.Permissive)
	waitSeenAs(t, toStock, stockService, map[string]string{"stock-1-a": plaintext})
	waitSeenAs(t, legacy.Dial(cart.IP+":50051"), cartService, map[string]string{"cart-1-a": plaintext})
	testbed.CheckStreamStays(t, stream, "cart-1-a")
}

// A gateway dials the addresses of pods, and has a sidecar. Prometheus has none.
func TestGatewayAndPrometheusReachAStrictWorkload(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	cart := n.NewPod("cart-1-a", mtls.Strict, func(p *corev1.Pod) { p.Annotations = map[string]string{annotations.PlaintextPorts: "9090"} })
	cart.StartSidecar().Serve(cartService, echoCaller)
	serveHTTP(t, cart, "9090")
	serveHTTP(t, cart, "8080")
	gateway, prometheus := n.NewPod("gateway-1-a", mtls.Permissive).StartSidecar(), n.NewPod("prometheus-1-a", mtls.Disabled)
	waitSeenAs(t, gateway.Sidecar.Conn, cartService, map[string]string{"cart-1-a": "gateway"})
	testbed.WaitAnsweredBy(t, gateway.Dial(cart.IP+":50051"), cartService, "cart-1-a") // through a tunnel
	if _, err := get(t, prometheus, cart.IP+":9090"); err != nil {
		t.Errorf("the port for metrics: %v", err)
	}
	if _, err := get(t, prometheus, cart.IP+":8080"); err == nil {
		t.Error("another port accepts plaintext")
	}
}

func TestHTTP1StaysHTTP1OverTLS(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	site := n.NewPod("site-1-a", mtls.Strict, func(p *corev1.Pod) { p.Annotations = map[string]string{annotations.Services: "50051=" + cartService} }).StartSidecar()
	serveHTTP(t, site, "50051")
	address := n.AddService("site", site.SetReady())
	web := n.NewPod("web-1-a", mtls.Strict).StartSidecar()
	rig.Eventually(t, testbed.Timeout, func() error {
		seen, err := get(t, web, address)
		if err == nil && (!strings.HasPrefix(seen, "HTTP/1.1 http ") || !strings.HasSuffix(seen, "/sa/web")) {
			err = fmt.Errorf("the server sees %q", seen)
		}
		return err
	})
}

// serveHTTP starts a server that answers with the protocol and the caller of a request.
func serveHTTP(t *testing.T, p *testbed.TLSPod, port string) {
	s := &http.Server{ReadHeaderTimeout: testbed.Timeout, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.Proto, " ", r.Header.Get("X-Forwarded-Proto"), " ", r.Header.Get(clientCert))
	})}
	l := rig.Listen(t, p.Network, p.IP+":"+port)
	go func() { _ = s.Serve(l) }()
	t.Cleanup(func() { s.Close() })
}

func get(t *testing.T, from *testbed.TLSPod, address string) (string, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	dial := func(_ context.Context, network, address string) (net.Conn, error) {
		return from.Network.Dial(ctx, network, address)
	}
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+address, nil)
	must(t, err)
	response, err := (&http.Transport{DialContext: dial, DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return string(body), err
}
