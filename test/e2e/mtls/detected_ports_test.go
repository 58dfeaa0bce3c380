//go:build integration

package mtls_test

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

const balanceDetected = "--balance-detected-ports"

// startUnmarked starts gRPC servers behind a Service, with no name on any port, and returns the Service's address.
// Direct connections reach the first pod.
func startUnmarked(n *testbed.TLSNode, service, mode string, ids ...string) string {
	var pods []*testbed.TLSPod
	for _, id := range ids {
		p := n.NewPod(id, mode, withUnnamedPort)
		if mode != mtls.Disabled {
			p.StartSidecar()
		}
		pods = append(pods, p.Serve(cartService))
	}
	return exposeUnnamed(n, service, grpcPort, pods...)
}

func withUnnamedPort(p *corev1.Pod) { p.Spec.Containers[0].Ports[0].Name = "" }

func exposeUnnamed(n *testbed.TLSNode, service string, port int32, pods ...*testbed.TLSPod) string {
	return fmt.Sprint(n.Expose(service, corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: port}}}, pods...), ":", port)
}

func reachesSidecar(c net.Conn) bool { return c.LocalAddr().(*net.TCPAddr).IP.IsLoopback() }

// isRedirected reports whether a new connection goes to the pod's sidecar. It sends no data.
func isRedirected(t *testing.T, from *testbed.TLSPod, address string) bool {
	t.Helper()
	c, err := from.Network.Dial(testbed.WithTimeout(t), "tcp", address)
	must(t, err)
	defer c.Close()
	return reachesSidecar(c)
}

// countedChannel is a gRPC channel that counts its connections and failed calls.
type countedChannel struct {
	t                  *testing.T
	conn               *grpc.ClientConn
	direct, redirected atomic.Int32
	failed             int
}

func dialCounted(t *testing.T, from *testbed.TLSPod, address string) *countedChannel {
	ch := &countedChannel{t: t}
	ch.conn = testbed.Dial(t, "passthrough:///"+address, grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
		c, err := from.Network.Dial(ctx, "tcp", address)
		if err == nil && reachesSidecar(c) {
			ch.redirected.Add(1)
		} else {
			ch.direct.Add(1)
		}
		return c, err
	}))
	return ch
}

// reach makes one call at a time, until a pod responds.
func (c *countedChannel) reach(pod string) *countedChannel {
	c.t.Helper()
	rig.Eventually(c.t, testbed.Timeout, func() error {
		who, err := testbed.Call(c.t, c.conn, cartService)
		if err != nil {
			c.failed++
		}
		if who != pod {
			return fmt.Errorf("the call reached %q, want %s: %v", who, pod, err)
		}
		return nil
	})
	return c
}

// waitOnePod waits until successive calls reach the same pod.
func (c *countedChannel) waitOnePod() {
	c.t.Helper()
	rig.Until(c.t, testbed.Timeout, "the open connection stays with one pod", func() bool {
		pods := map[string]bool{}
		for range 30 {
			who, err := testbed.Call(c.t, c.conn, cartService)
			must(c.t, err)
			pods[who] = true
		}
		return len(pods) == 1
	})
}

func (c *countedChannel) check(direct, redirected int32, maxFailed int) {
	c.t.Helper()
	if c.direct.Load() != direct || c.redirected.Load() != redirected || c.failed > maxFailed {
		c.t.Errorf("%d direct and %d redirected connections, and %d failed calls; want %d, %d and at most %d",
			c.direct.Load(), c.redirected.Load(), c.failed, direct, redirected, maxFailed)
	}
}

// waitUnbalanced repeats call until the agent reports exactly these ports, each as "CALLER SERVICE REASON".
func waitUnbalanced(n *testbed.TLSNode, call func(), want ...string) {
	n.T.Helper()
	rig.Eventually(n.T, testbed.Timeout, func() error {
		call()
		var got []string
		for _, p := range n.Agent.Status().Unbalanced {
			got = append(got, fmt.Sprint(path.Base(p.Caller.Workload), " ", path.Base(p.Service), " ", p.Reason))
		}
		if !slices.Equal(got, want) {
			return fmt.Errorf("the unbalanced ports are %q, want %q", got, want)
		}
		return nil
	})
}

// useOtherProtocols serves protocols other than plaintext HTTP/2 on unmarked ports. The returned function uses each
// port from a pod, and returns the addresses.
func useOtherProtocols(n *testbed.TLSNode, from *testbed.TLSPod) func() []string {
	const preface, settings = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
	t, pod := n.T, n.NewPod("other-1-a", mtls.Disabled, withUnnamedPort).SetReady()
	var addresses []string
	listen := func(name string, port int32) (l net.Listener) {
		l = rig.Listen(t, pod.Network, fmt.Sprint(pod.IP, ":", port))
		t.Cleanup(func() { l.Close() })
		addresses = append(addresses, exposeUnnamed(n, name, port, pod))
		return l
	}
	plain := &httptest.Server{Listener: listen("plain", 8080), Config: &http.Server{Handler: http.NotFoundHandler()}}
	secure := &httptest.Server{Listener: listen("secure", 8443), Config: &http.Server{Handler: http.NotFoundHandler()}, EnableHTTP2: true}
	proxy := listen("proxy", 3128)
	plain.Start()
	secure.StartTLS()
	t.Cleanup(plain.Close)
	t.Cleanup(secure.Close)

	return func() []string {
		client := &http.Client{Timeout: testbed.Timeout, Transport: &http.Transport{
			DialContext: from.Network.Dial, ForceAttemptHTTP2: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
		}}
		defer client.CloseIdleConnections()
		for _, url := range slices.Repeat([]string{"http://" + addresses[0], "https://" + addresses[1]}, 5) {
			response, err := client.Get(url)
			must(t, err)
			response.Body.Close()
		}
		if _, err := testbed.Call(t, from.Dial(addresses[0]), cartService); err == nil {
			t.Error("an HTTP/1.1 server accepted the preface")
		}

		// A sidecar could not parse a handshake that follows the header of another protocol.
		caller, err := from.Network.Dial(t.Context(), "tcp", addresses[2])
		must(t, err)
		defer caller.Close()
		server, err := proxy.Accept()
		must(t, err)
		defer server.Close()
		fmt.Fprint(caller, "PROXY UNKNOWN\r\n")
		fmt.Fprint(caller, preface)
		fmt.Fprint(server, settings)
		_, err = caller.Read(make([]byte, 1))
		must(t, err)
		return addresses
	}
}

func TestDetectedPortIsBalancedOnEveryNodeAfterOneReset(t *testing.T) {
	n1 := testbed.NewTLSNode(t, nil)
	cart := startUnmarked(n1, "cart", mtls.Disabled, "cart-1-a", "cart-1-b")
	web := n1.NewPod("web-1-a", mtls.Disabled)
	useOthers := useOtherProtocols(n1, web)
	n2 := n1.AddNeighbor(balanceDetected)
	ads := n2.NewPod("ads-1-a", mtls.Disabled).StartSidecar()
	second := n2.NewPod("web-1-b", mtls.Disabled)

	n1.Enter()
	web.StartSidecar()
	others, began := useOthers(), time.Now()
	first := dialCounted(t, web, cart).reach("cart-1-b").reach("cart-1-a")
	t.Logf("balanced after %v, with %d failed calls", time.Since(began), first.failed)
	first.check(1, 1, 1)
	for _, address := range others {
		if isRedirected(t, web, address) {
			t.Errorf("%s is redirected", address)
		}
	}
	waitUnbalanced(n1, func() {})
	marking := regexp.MustCompile(`patch service/cart .*"appProtocol":"(grpc|kubernetes.io/h2c)"`)
	for _, command := range []string{"proxies", "explain call -o wide /shop.v1.Cart/Say --from " + web.ID + " --authority " + cart} {
		if out := n1.Agent.Run(strings.Fields(command)...); marking.MatchString(out) {
			t.Errorf("%s advises marking a balanced port:\n%s", command, out)
		}
	}

	t.Log("the decision leaves a trace")
	waitOutput(n1, "proxies", `load-balances port 50051 of Service \S+/cart, on which HTTP/2 was detected`)
	waitOutput(n1, "explain call /shop.v1.Cart/Say --from "+web.ID+" --authority "+cart, `HTTP/2\s+was\s+detected`, `"appProtocol":"tcp"`)
	rig.Eventually(t, testbed.Timeout, func() error {
		events := kubectl(n1, "", "get", "events", "--field-selector", "reason=HTTP2Detected,involvedObject.name=cart", "--no-headers")
		if strings.Count(events, "Deployment/web") != 1 || !strings.Contains(events, `"appProtocol":"tcp"`) {
			return fmt.Errorf("want one Event with the client and the opt-out, got %s", events)
		}
		return nil
	})

	t.Log("a new pod of the workload on another node loses no call, and another workload keeps its path")
	n2.Enter()
	second.StartSidecar()
	running := dialCounted(t, second, cart).reach("cart-1-b").reach("cart-1-a")
	running.check(0, 1, 0)
	if isRedirected(t, ads, cart) {
		t.Error("a workload that has made no call is redirected")
	}

	t.Log("an agent without state learns the port from its peer, and remembers it without the peer")
	waitDirect := func() {
		t.Helper()
		rig.Until(t, testbed.Timeout, "connections are direct", func() bool { return !isRedirected(t, second, cart) })
		running.waitOnePod()
	}
	state := t.TempDir()
	n2.RestartAgent("--state-dir", state)
	waitDirect()
	rig.Eventually(t, testbed.Timeout, func() error {
		_, err := os.Stat(filepath.Join(state, "detected-ports.json"))
		return err
	})
	n1.Agent.Stop()
	n2.RestartAgent("--state-dir", state, balanceDetected)
	second.WaitRedirected(cart)
	running.reach("cart-1-a").reach("cart-1-b")

	t.Log("an appProtocol overrides the detection")
	kubectl(n2, "", "patch", "service/cart", "-p", `{"spec":{"ports":[{"port":50051,"appProtocol":"tcp"}]}}`)
	waitDirect()
	running.check(0, 1, 0)
}

func TestDetectionChangesNothingForCallersWithMTLS(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	installPolicies(n)
	// The rule would allow web's calls if the ports counted as gRPC.
	kubectl(n, policyFor(n, authz.ModeShadow, authz.Rule{}), "apply", "-f", "-")
	n.RestartAgent(balanceDetected)
	cart := startUnmarked(n, "cart", mtls.Disabled, "cart-1-a", "cart-1-b")
	stock := startUnmarked(n, "stock", mtls.Permissive, "stock-1-a")
	web, ads := n.NewPod("web-1-a", mtls.Strict).StartSidecar(), n.NewPod("ads-1-a", mtls.Permissive).StartSidecar()
	plain := n.NewPod("plain-1-a", mtls.Disabled).StartSidecar()
	ads.WaitRedirected(stock)
	direct, tunneled := dialCounted(t, web, cart).reach("cart-1-a"), dialCounted(t, ads, stock).reach("stock-1-a")

	dialCounted(t, plain, cart).reach("cart-1-b")
	dialCounted(t, plain, stock).reach("stock-1-a").check(1, 0, 0)
	waitUnbalanced(n, func() { direct.reach("cart-1-a") }, "web cart mtls", "ads stock mtls", "plain stock one-endpoint")
	waitOutput(n, "top", `web-1-a: HTTP/2 requests to port 50051 of Service \S+/cart are not load-balanced.*strict pods then fail.*patch service/cart`,
		`ads-1-a: HTTP/2 requests to port 50051 of Service \S+/stock are not load-balanced.*AuthorizationPolicies`)
	waitOutput(n, "proxies", `strict pods then fail.*patch service/cart`)
	waitOutput(n, "explain call -o wide /shop.v1.Cart/Say --authority "+cart+" --from "+web.ID, `strict pods then fail`)
	dialCounted(t, web, cart).reach("cart-1-a").check(1, 0, 0)
	dialCounted(t, ads, cart).reach("cart-1-a").check(1, 0, 0)
	dialCounted(t, ads, stock).reach("stock-1-a").check(0, 1, 0)
	tunneled.reach("stock-1-a").check(0, 1, 0)

	t.Log("an enforced policy denies the detected port, until it is marked")
	waitVerdict := func(from *testbed.TLSPod, want codes.Code) {
		t.Helper()
		rig.Eventually(t, testbed.Timeout, func() error {
			conn := from.Dial(stock)
			defer conn.Close()
			if _, err := testbed.Call(t, conn, cartService); status.Code(err) != want {
				return fmt.Errorf("the call of %s ends with %v, want %s", from.ID, err, want)
			}
			return nil
		})
	}
	kubectl(n, policyFor(n, authz.ModeEnforce, authz.Rule{}), "apply", "-f", "-")
	waitVerdict(web, codes.Unavailable)
	kubectl(n, "", "patch", "service/stock", "-p", `{"spec":{"ports":[{"port":50051,"appProtocol":"grpc"}]}}`)
	waitVerdict(web, codes.OK)
	waitVerdict(ads, codes.PermissionDenied)
	direct.reach("cart-1-a").check(1, 0, 0)
}

// TestReleaseLifecycle in package daemonset shows that an upgrade does not add the flag.
func TestUnmarkedPortsAreOnlyReportedWithoutTheFlag(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	cart := startUnmarked(n, "cart", mtls.Disabled, "cart-1-a", "cart-1-b")
	web := n.NewPod("web-1-a", mtls.Disabled).StartSidecar()
	n.Agent.Stop() // so that no agent sees the handshake
	open := dialCounted(t, web, cart).reach("cart-1-a")
	call := func() { open.reach("cart-1-a") }

	n.RestartAgent()
	waitUnbalanced(n, call, "web cart disabled")
	waitOutput(n, "top", `redirect.balanceDetectedPorts=true`)

	t.Log("only a handshake can change a path")
	n.RestartAgent(balanceDetected)
	waitUnbalanced(n, call, "web cart unconfirmed")

	t.Log("without the flag, it does not")
	n.RestartAgent()
	waitUnbalanced(n, call, "web cart disabled")
	dialCounted(t, web, cart).reach("cart-1-a").check(1, 0, 0)
	n.Agent.WaitLogged("detected HTTP/2")
	stock := n.AddService("stock", n.NewPod("stock-1-a", mtls.Disabled).Serve(cartService))
	web.WaitRedirected(stock) // the kernel has all earlier rules too
	dialCounted(t, web, cart).reach("cart-1-a").check(1, 0, 0)
	open.reach("cart-1-a").check(1, 0, 0)

	t.Log("with the flag, the recorded handshake counts")
	n.RestartAgent(balanceDetected)
	web.WaitRedirected(cart)
	dialCounted(t, web, cart).reach("cart-1-b").check(0, 1, 0)
}

// sampleForAllCallers is a state file of v0.5.0, which recorded no clients.
const sampleForAllCallers = "../../../internal/testing/statedirtest/testdata/0c21f0ca/detected-ports.json"

func TestStoredPortsForAllCallersKeepTheirPathsThroughARollback(t *testing.T) {
	released := harness.Release(t, tools.LatestRelease)
	t.Setenv("FINGERPOST_BALANCE_DETECTED_PORTS", "true")
	n := testbed.NewTLSNode(t, nil)
	cart := startUnmarked(n, "cart", mtls.Disabled, "cart-1-a", "cart-1-b")
	later := startUnmarked(n, "later", mtls.Disabled, "later-1-a", "later-1-b")
	// The rollback would replace newer listeners, after which clients reconnect.
	n.TakeOver(released)
	web, ads := n.NewPod("web-1-a", mtls.Disabled).StartSidecar(), n.NewPod("ads-1-a", mtls.Disabled).StartSidecar()
	n.TakeOver(testbed.Program)

	service, err := n.API.Client.CoreV1().Services(n.API.NS).Get(t.Context(), "cart", metav1.GetOptions{})
	must(t, err)
	sample, err := os.ReadFile(sampleForAllCallers)
	must(t, err)
	stored := strings.NewReplacer(
		"test-5t4mm", n.API.NS, "service-ledger", string(service.UID), "ledger", "cart", "9000", fmt.Sprint(grpcPort),
	).Replace(string(sample))
	args := n.Agent.Process.Args
	file := filepath.Join(args[slices.Index(args, "--client-address")-1], "detected-ports.json")
	n.Agent.Stop()
	must(t, os.WriteFile(file, []byte(stored), 0o600))
	n.RestartAgent()
	web.WaitRedirected(cart)
	ads.WaitRedirected(cart)
	open := dialCounted(t, web, cart).reach("cart-1-b")

	rig.Until(t, testbed.Timeout, "web's handshake is detected", func() bool {
		dialCounted(t, web, later).reach("later-1-a").conn.Close()
		return isRedirected(t, web, later)
	})
	balanced := dialCounted(t, web, later).reach("later-1-b")
	checkPaths := func() {
		t.Helper()
		web.WaitRedirected(later)
		ads.WaitRedirected(cart)
		if isRedirected(t, ads, later) {
			t.Error("a new finding applies to another workload")
		}
		open.reach("cart-1-a").reach("cart-1-b").check(0, 1, 0)
		balanced.reach("later-1-a").reach("later-1-b").check(0, 1, 0)
	}
	checkPaths()

	rig.Until(t, testbed.Timeout, "both kinds of detection are saved", func() bool {
		var saved struct{ Ports, Clients []struct{ Service string } }
		data, _ := os.ReadFile(file)
		return json.Unmarshal(data, &saved) == nil && len(saved.Ports) == 1 &&
			slices.Contains(saved.Clients, struct{ Service string }{"later"})
	})
	for _, program := range []string{released, testbed.Program} {
		n.TakeOver(program)
		checkPaths()
	}
}
