//go:build integration

package tunnels_test

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

const (
	identityHeader = "x-forwarded-client-cert"
	forgedIdentity = "URI=spiffe://cluster.local/ns/shop/sa/admin"
	forgedRequest  = "GET / HTTP/1.1\r\nHost: cart\r\n" + identityHeader + ": " + forgedIdentity + "\r\n\r\n"
)

func setAnnotation(t *testing.T, n *testbed.TLSNode, p *corev1.Pod, key, value string) {
	t.Helper()
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:%q}}}`, key, value)
	_, err := n.API.Client.CoreV1().Pods(p.Namespace).Patch(t.Context(), p.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	must(t, err)
}

// serveIdentity serves gRPC on port 50051 and HTTP/1.1 on port 8080. Both return the identity header as "caller". The
// test fails if either ever sees the forged identity.
func serveIdentity(t *testing.T, p *testbed.TLSPod) {
	var forged atomic.Int32
	t.Cleanup(func() {
		if n := forged.Load(); n > 0 {
			t.Errorf("%s saw the forged identity %d times", p.ID, n)
		}
	})
	see := func(values []string) string {
		caller := strings.Join(values, ",")
		if strings.Contains(caller, forgedIdentity) {
			forged.Add(1)
		}
		return caller
	}
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("caller", see(r.Header.Values(identityHeader)))
	}))
	server.Listener.Close()
	server.Listener = listen(t, p, 8080)
	server.Start()
	t.Cleanup(server.Close)
	intercept := func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
		caller := see(metadata.ValueFromIncomingContext(ctx, identityHeader))
		if err := grpc.SetHeader(ctx, metadata.Pairs("caller", caller)); err != nil {
			return nil, err
		}
		return handle(ctx, request)
	}
	p.Serve(cartService, grpc.UnaryInterceptor(intercept))
}

// forgeHTTP sends the bytes of a request, and returns the caller that the server saw.
func forgeHTTP(c net.Conn, request string) (string, error) {
	if _, err := io.WriteString(c, request); err != nil {
		return "", err
	}
	response, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	return response.Header.Get("caller"), nil
}

// forgeGRPC makes a call with the forged identity, and returns the caller that the server saw.
func forgeGRPC(t *testing.T, c net.Conn) (string, error) {
	conn := testbed.Dial(t, "passthrough:cart", grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return c, nil }))
	defer conn.Close()
	var header metadata.MD
	ctx := metadata.AppendToOutgoingContext(testbed.WithTimeout(t), identityHeader, forgedIdentity)
	_, err := demo.Say(ctx, conn, cartService, grpc.Header(&header))
	return strings.Join(header["caller"], ","), err
}

func dialTCP(t *testing.T, from *testbed.TLSPod, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second) // a strict pod drops plaintext
	defer cancel()
	c, err := from.Network.Dial(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { c.Close() })
	return c, c.SetDeadline(time.Now().Add(testbed.Timeout))
}

func waitPrinted(t *testing.T, n *testbed.TLSNode, command string, texts ...string) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		out, errs, _ := testbed.RunCommand(t, append(strings.Fields(command), "--admin-socket", n.AdminSocket)...)
		for _, text := range texts {
			if !strings.Contains(out+errs, text) {
				return fmt.Errorf("fingerpost %s does not print %q:\n%s%s", command, text, out, errs)
			}
		}
		return nil
	})
}

func TestCallersCannotForgeTheirIdentityOnIdentityPorts(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	cart := n.NewPod("cart-1-a", mtls.Strict, podtest.Annotation(annotations.IdentityPorts, "8080,50051"))
	serveIdentity(t, cart.StartSidecar())
	web := n.NewPod("web-1-a", mtls.Permissive).StartSidecar()
	waitPrinted(t, n, "tls status", "  guaranteed: 8080,50051")
	addresses := []string{
		cart.IP + ":8080", n.Expose("api", servicePort("api", 8080), cart) + ":8080",
		cart.IP + ":50051", n.Expose("cart", servicePort("grpc", 50051), cart) + ":50051",
	}
	forge := func(address string, silence time.Duration) error {
		c, err := dialTCP(t, web, address)
		if err != nil {
			return err
		}
		time.Sleep(silence)
		var caller string
		if strings.HasSuffix(address, ":8080") {
			caller, err = forgeHTTP(c, forgedRequest)
		} else {
			caller, err = forgeGRPC(t, c)
		}
		if err == nil && !strings.HasSuffix(caller, "/sa/web") {
			err = fmt.Errorf("the server at %s sees the caller %q", address, caller)
		}
		return err
	}
	for _, address := range addresses {
		for _, silence := range []time.Duration{0, 1200 * time.Millisecond} { // protocol detection waits 1 s
			rig.Eventually(t, testbed.Timeout, func() error { return forge(address, silence) })
		}
	}

	t.Log("a request behind an upgrade that the server ignores")
	for _, protocol := range []string{"websocket", "tcp", "spdy/3.1", "h2c"} {
		c, err := dialTCP(t, web, addresses[0])
		must(t, err)
		upgrade := "GET / HTTP/1.1\r\nHost: cart\r\nConnection: Upgrade\r\nUpgrade: " + protocol + "\r\n\r\n"
		caller, err := forgeHTTP(c, upgrade+forgedRequest)
		t.Logf("%s: caller %q, error %v", protocol, caller, err) // it may be rejected
	}

	explain := "explain call -o wide /shop.v1.Cart/Say --from " + web.ID + " --authority "
	waitPrinted(t, n, explain+addresses[2], "Say: OK", "port 50051 is in the annotation "+annotations.IdentityPorts)
	waitPrinted(t, n, "explain pod -o wide "+cart.ID, "refused on port 8080, 50051")
	for _, address := range addresses[:2] {
		waitPrinted(t, n, "explain call -o wide / --http-method GET --from "+web.ID+" --authority "+address, "redirected to the sidecar", "mTLS to 1 of 1")
	}
}

func TestAnnotatingAnIdentityPortClosesItsTunnels(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	db := n.NewPod("db-1-a", mtls.Strict, declare(5432, 8080), podtest.Annotation(annotations.PlaintextPorts, "9090"))
	serveEcho(t, db.StartSidecar(), 5432, 8080).SetReady()
	web := n.NewPod("web-1-a", mtls.Strict).StartSidecar()
	service := n.Expose("api", servicePort("api", 8080), db) + ":8080"
	listed, other := waitConnected(t, web, service, tunneled), waitConnected(t, web, db.IP+":5432", tunneled)
	waitClosed := func(c *connection) {
		t.Helper()
		must(t, c.SetDeadline(time.Now().Add(testbed.Timeout)))
		if _, err := io.ReadAll(c.reader); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("the tunnel to %s stays open", c.RemoteAddr())
		}
	}

	setAnnotation(t, n, db.Pod, annotations.IdentityPorts, "8080,9090")
	waitClosed(listed)
	other.checkEchoes(t)
	waitPrinted(t, n, "explain call -o wide / --http-method GET --from "+web.ID+" --authority "+service, "redirected to the sidecar")
	waitPrinted(t, n, "tls status", "NOT guaranteed: 9090", "also in "+annotations.PlaintextPorts)
	var rows []mtls.PodStatus
	must(t, json.Unmarshal([]byte(n.Agent.Run("tls", "status", "-o", "json")), &rows))
	want := []mtls.IdentityPort{{Port: 8080, Guaranteed: true}, {Port: 9090, Reason: "plaintext-port"}}
	i := slices.IndexFunc(rows, func(r mtls.PodStatus) bool { return r.Pod == db.ID })
	if i < 0 || !slices.Equal(rows[i].IdentityPorts, want) || slices.Contains(rows[i].TunnelPorts, 8080) {
		t.Errorf("tls status returns %+v, want the identity ports %+v", rows, want)
	}

	setAnnotation(t, n, db.Pod, annotations.IdentityPorts, "http")
	waitClosed(other)
	waitPrinted(t, n, "tls status", "it accepts no tunnels")
}
