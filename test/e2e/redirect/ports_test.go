//go:build integration

package redirect_test

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// portsNode is a node with one caller.
type portsNode struct {
	*testbed.RedirectNode
	agent  *testbed.Agent
	caller *testbed.Caller
}

func (n *portsNode) start(args ...string) {
	n.caller = n.NewCaller("caller-1-a", "10.77.6.1")
	n.agent = n.StartRedirectingAgent(args...)
	n.caller.StartSidecar()
}

// addPort adds the pod NAME-1-a at 10.77.5.NUMBER, and its Service. Both ports have the given name. It returns the
// addresses of the pod and the Service.
func (n *portsNode) addPort(name string, number int, portName, appProtocol string) (pod, service string) {
	p := n.Add(testbed.NewPod(name+"-1-a", fmt.Sprint("10.77.5.", number), 50051))
	p.Spec.Containers[0].Ports[0].Name = portName
	objects := testbed.NewService(name, 0, portName, p)
	s := objects[0].(*corev1.Service)
	if s.Spec.ClusterIP = fmt.Sprint("10.96.0.", number); appProtocol != "" {
		s.Spec.Ports[0].AppProtocol = &appProtocol
	}
	n.Objects = append(n.Objects, objects...)
	return testbed.AddressOf(p), s.Spec.ClusterIP + ":80"
}

// addGRPCPort is like addPort, with gRPC servers. The server "directly" receives the connections that are not
// redirected.
func (n *portsNode) addGRPCPort(name string, number int, portName, appProtocol string) (service string) {
	pod, service := n.addPort(name, number, portName, appProtocol)
	n.StartHostServer(name, pod, "shop.Users")
	n.StartHostServer("directly", service, "shop.Users")
	return service
}

// listen adds an address to the host, and serves each connection to it until the test ends.
func (n *portsNode) listen(addr string, serve func(net.Conn)) {
	host, _, _ := net.SplitHostPort(addr)
	n.Network.Claim(n.T, host)
	l := rig.Listen(n.T, n.Network, addr)
	n.T.Cleanup(func() { l.Close() })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() {
				defer conn.Close()
				_ = conn.SetDeadline(time.Now().Add(testbed.Timeout))
				serve(conn)
			}()
		}
	}()
}

// A sidecar sends httpPing to a pod, and passes otherPing on to the address that was dialed.
const (
	httpPing  = "GET /ping HTTP/1.1\r\nHost: ping\r\n\r\n"
	otherPing = "\x00\x01 /ping from an application that does not speak HTTP\n"
)

// silentServer responds to a ping with its name, and ignores all other input.
func silentServer(name string) func(net.Conn) {
	return func(conn net.Conn) {
		for lines := bufio.NewScanner(conn); lines.Scan(); {
			if strings.Contains(lines.Text(), "/ping") {
				fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(name), name)
			}
		}
	}
}

func waitPingAnsweredBy(c *testbed.Caller, addr, ping, want string) {
	c.T.Helper()
	rig.Eventually(c.T, testbed.Timeout, func() error {
		conn, err := c.Network.Dial(c.T.Context(), "tcp", addr)
		if err != nil {
			return err
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(testbed.Timeout))
		fmt.Fprint(conn, ping)
		response, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if got, _ := io.ReadAll(response.Body); string(got) != want {
			return fmt.Errorf("%q from %s to %s returned %q, want %q", ping, c.ID, addr, got, want)
		}
		return nil
	})
}

// waitOwner waits until a revision has the given discovery state, with a reason that contains the text.
func (n *portsNode) waitOwner(name, knowledge, text string) {
	n.T.Helper()
	rig.Eventually(n.T, testbed.Timeout, func() error {
		owners := n.agent.Owners()
		if !slices.ContainsFunc(owners, func(o agent.OwnerView) bool {
			return o.Name == "ReplicaSet/"+name && o.Knowledge == knowledge && strings.Contains(o.Reason, text)
		}) {
			return fmt.Errorf("%s is not %s because of %q: %+v", name, knowledge, text, owners)
		}
		return nil
	})
}

func TestResponseOverridesAppProtocolWhichOverridesThePortName(t *testing.T) {
	n := &portsNode{RedirectNode: testbed.NewRedirectNode(t)}
	addSilentPort := func(name string, number int, portName, appProtocol string) string {
		pod, service := n.addPort(name, number, portName, appProtocol)
		n.listen(pod, silentServer(name))
		n.listen(service, silentServer("directly"))
		return service
	}
	suffix, tcp := n.addGRPCPort("master", 1, "master-grpc", ""), n.addGRPCPort("frontend", 2, "grpc-rpc", "tcp")
	ring := addSilentPort("ring", 3, "grpc-membership", "tcp")
	marked, tentative := addSilentPort("marked", 4, "grpc", ""), addSilentPort("tentative", 5, "raft-grpc", "")
	n.start()

	WaitAnsweredBy(n.caller, suffix, "shop.Users", "master")
	WaitAnsweredBy(n.caller, tcp, "shop.Users", "frontend")
	waitPingAnsweredBy(n.caller, ring, httpPing, "directly")
	for _, addr := range []string{ring, marked, tentative} {
		waitPingAnsweredBy(n.caller, addr, otherPing, "directly")
	}
	waitPingAnsweredBy(n.caller, marked, httpPing, "marked")
	waitPingAnsweredBy(n.caller, tentative, httpPing, "tentative")
	n.waitOwner("marked-1", "failed", "silent")
	n.waitOwner("ring-1", "none", "silent")
	n.waitOwner("tentative-1", "none", "silent")
}

func TestNewRevisionOfATLSServerIsNotRedirectedBeforeItIsQueried(t *testing.T) {
	n := &portsNode{RedirectNode: testbed.NewRedirectNode(t)}
	config := &tls.Config{Certificates: []tls.Certificate{*harness.NewAuthority(t).Issue(t, nil, "secure")}}
	pod, service := n.addPort("secure", 1, "grpc", "")
	for _, addr := range []string{pod, service} {
		host, _, _ := net.SplitHostPort(addr)
		n.Network.Claim(t, host)
		if err := n.Network.Do(func() error {
			s, err := demo.StartSample("secure", addr, []string{"shop.Users"}, grpc.Creds(credentials.NewTLS(config)))
			if err == nil {
				t.Cleanup(s.Stop)
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
	}
	n.start()
	n.waitOwner("secure-1", "none", "tls")

	// The agent cannot query the new pod, because nothing listens yet.
	n.Network.Claim(t, "10.77.5.2")
	n.Pods, n.Objects = n.Pods[1:], nil
	n.AddService("secure", []string{"10.96.0.1"}, n.Add(testbed.NewPod("secure-2-a", "10.77.5.2", 50051)))
	n.Write()
	n.waitOwner("secure-2", "failed", "refused")
	later := n.addGRPCPort("later", 3, "grpc", "")
	n.Write()
	WaitAnsweredBy(n.caller, later, "shop.Users", "later") // the kernel has the rules for the new revision too

	conn, err := n.caller.Network.Dial(t.Context(), "tcp", service)
	if err != nil {
		t.Fatal(err)
	}
	client := tls.Client(conn, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}})
	if err := client.HandshakeContext(testbed.WithTimeout(t)); err != nil {
		t.Errorf("the handshake failed: %v", err)
	}
	conn.Close()
}

func TestUnmarkedPortsAreListedForThePodsThatConnect(t *testing.T) {
	const command = `kubectl -n prod patch service/cart -p '{"spec":{"ports":[{"port":80,"appProtocol":"grpc"}]}}'`
	n := &portsNode{RedirectNode: testbed.NewRedirectNode(t)}
	cart, cache := n.addGRPCPort("cart", 1, "tcp-service", ""), n.addGRPCPort("cache", 2, "redis", "")
	users := n.addGRPCPort("users", 3, "grpc", "")
	idle := n.NewCaller("idle-1-a", "10.77.6.2")
	n.start()
	idle.StartSidecar()
	n.agent.WaitPart("observe", "on")
	WaitAnsweredBy(n.caller, users, "shop.Users", "users")
	WaitAnsweredBy(n.caller, cart, "shop.Users", "directly")
	WaitAnsweredBy(n.caller, cache, "shop.Users", "directly")

	var listed []string
	for _, p := range testbed.Query[[]agent.ProxyView](t, n.agent, "proxies") {
		for _, port := range p.Unmarked {
			listed = append(listed, p.ID+": "+port.Command)
		}
	}
	if want := []string{"prod/caller-1-a: " + command}; !slices.Equal(listed, want) {
		t.Errorf("listed %q, want %q", listed, want)
	}
	check := func(want string, args ...string) {
		t.Helper()
		out, errs, _ := testbed.RunCommand(t, append(args, "--admin-socket", n.agent.AdminSocket)...)
		if !strings.Contains(out+errs, want) {
			t.Errorf("%s does not show %q:\n%s%s", args, want, out, errs)
		}
	}
	check(command, "proxies")
	check(command, "explain", "pod", "-o", "wide", "prod/caller-1-a")
	check(command, "explain", "call", "-o", "wide", "--from", "prod/idle-1-a", "--authority", "cart:80", "/shop.Users/Say")

	n.agent.Stop()
	n.agent = n.StartRedirectingAgent("--observe=false")
	n.agent.WaitAccepted("prod/caller-1-a", "lds")
	check("connection observation is off: switched off", "proxies")
	check("connection observation is off: switched off", "explain", "pod", "-o", "wide", "prod/caller-1-a")
}
