//go:build integration

package tlsclients_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/xds"
)

func TestPodsWithoutSocketCallByNameOfTheService(t *testing.T) {
	n := newNode(t)
	n.serve("users-1-a", "shop.Users")
	a := n.start().WaitReady()
	a.WaitPart("tls-clients", "on")
	web, job, script := n.newCaller("web"), n.newCaller("job"), n.newCaller("script")
	_, conn := web.startSidecar()
	testbed.WaitAnsweredBy(t, conn, "shop.Users", "users-1-a")
	for name, a := range map[string]*application{
		"grpc-go": job.startApplication(os.Args[0]),
		"grpcio":  script.startApplication(harness.Tool(t, "grpcio"), "../../../tools/pins/grpcio/client.py"),
	} {
		if who := a.call("shop.Users"); who != "ok users-1-a" {
			t.Errorf("the call of %s without a sidecar is answered by %s", name, who)
		}
	}
	for _, id := range []string{web.id, job.id, script.id} {
		if p, err := a.IdentityOf(id); err != nil || p.Identity.Method != "token" || p.Identity.Pod != id {
			t.Errorf("%s is authenticated as %+v, %v", id, p.Identity, err)
		}
	}
	// The sidecar reports call metrics on the same port, and the other clients their load.
	rig.Eventually(t, testbed.Timeout, func() error {
		_, text, err := a.Get("/calls")
		var reports []callstats.Report
		if err == nil {
			err = json.Unmarshal([]byte(text), &reports)
		}
		if err != nil || len(reports) != 1 || len(reports[0].Rows) == 0 || len(reports[0].Proxyless) < 2 {
			return fmt.Errorf("no call is reported, %w: %s", err, text)
		}
		row, silent := reports[0].Rows[0], reports[0].Silent
		if row.Caller.Namespace != n.api.NS || !strings.HasSuffix(row.Caller.Workload, "/web") || row.Method != "shop.Users/Say" || row.Outcomes[0].Status != "OK" || len(silent) != 2 {
			t.Fatalf("%s", text)
		}
		return nil
	})
	// The agent explains calls without a cluster on the same port.
	for range 2 { // the second call finds a placeholder
		if _, err := testbed.Call(t, conn, "shop.Missing"); status.Code(err) != codes.Unimplemented || !strings.Contains(err.Error(), "unknown service shop.Missing in namespace "+n.api.NS) {
			t.Errorf("the call of an unknown service returns %v", err)
		}
	}
}

func TestNodeWithIPv6Address(t *testing.T) {
	n := newNodeAt(t, "fd98::1")
	n.serve("users-1-a", "shop.Users")
	a := n.start().WaitReady()
	a.WaitPart("tls-clients", "on")
	_, conn := n.newCaller("web").startSidecar()
	testbed.WaitAnsweredBy(t, conn, "shop.Users", "users-1-a")
	if who := n.newCaller("job").startApplication(os.Args[0]).call("shop.Users"); who != "ok users-1-a" {
		t.Errorf("the call of an application without a sidecar is answered by %s", who)
	}
}

// openStream requests all clusters from the agent with a token, and returns the result.
func (n *node) openStream(id, token string) error {
	n.t.Helper()
	bundle, err := os.ReadFile(filepath.Join(n.agentDir, protocol.CAKey))
	if err != nil {
		n.t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(bundle)
	conn, err := grpc.NewClient(fmt.Sprintf("passthrough:///%s:%d", n.address, protocol.AgentPort), grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{RootCAs: roots})))
	if err != nil {
		n.t.Fatal(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(n.t.Context(), testbed.Timeout)
	defer cancel()
	if token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
	}
	stream, err := discovery.NewAggregatedDiscoveryServiceClient(conn).DeltaAggregatedResources(ctx)
	if err == nil {
		err = stream.Send(&discovery.DeltaDiscoveryRequest{Node: &corev3.Node{Id: id}, TypeUrl: xds.Cluster.URL()})
	}
	if err == nil || errors.Is(err, io.EOF) {
		_, err = stream.Recv()
	}
	return err
}

func TestClientsAreRefusedWithTheReason(t *testing.T) {
	n := newNode(t)
	a := n.start().WaitReady()
	a.WaitPart("tls-clients", "on")
	web, other := n.newCaller("web"), n.newCaller("other")
	elsewhere := n.control.Pod(n.api.NS, "elsewhere", "shop", "n2")
	t.Cleanup(func() { n.control.Remove(t, elsewhere) })
	token := n.control.Token(web.pod)
	for _, c := range []struct {
		name, id, token string
		code            codes.Code
		reason          string
	}{
		{"the pod's own", web.id, token, codes.OK, ""},
		{"none", web.id, "", codes.Unauthenticated, "no token was sent"},
		{"no token", web.id, "secret", codes.Unauthenticated, "not bound to a pod"},
		{"another pod's", web.id, n.control.Token(other.pod), codes.PermissionDenied, "does not match the token's pod " + other.id},
		{"of another node's pod", n.api.NS + "/elsewhere", n.control.Token(elsewhere), codes.Unauthenticated, "the pod is on node n2, but this agent serves node n1"},
		{"for another audience", web.id, n.control.Token(web.pod, "vault"), codes.Unauthenticated, "audience"},
		{"without a pod", web.id, n.control.TokenFor(n.api.NS, "shop", nil), codes.Unauthenticated, "not bound to a pod"},
		{
			"expired", web.id, rig.ChangeClaims(t, token, func(claims map[string]any) { claims["exp"] = 1 }),
			codes.Unauthenticated, "the token expired at 1970-01-01T00:00:01Z",
		},
		{
			"forged", web.id, rig.ChangeClaims(t, token, func(claims map[string]any) { claims["exp"] = 4e9 }),
			codes.Unauthenticated, "the API server rejected the token",
		},
	} {
		err := n.openStream(c.id, c.token)
		if status.Code(err) != c.code || err != nil && !strings.Contains(err.Error(), c.reason) {
			t.Errorf("token %s: %v; want %v, %q", c.name, err, c.code, c.reason)
		}
		if c.code == codes.Unauthenticated {
			rig.Eventually(t, testbed.Timeout, func() error { // the agent logs asynchronously
				if !strings.Contains(a.Log.String(), c.reason) {
					return fmt.Errorf("token %s: the log does not say %q", c.name, c.reason)
				}
				return nil
			})
		}
	}
}

// The agent keeps its certificate and the accepted tokens, even across a restart.
func TestClientsReconnectWhileTheControllerIsAway(t *testing.T) {
	n := newNode(t)
	n.serve("users-1-a", "shop.Users")
	a := n.start().WaitReady()
	web := n.newCaller("web")
	_, conn := web.startSidecar()
	testbed.WaitAnsweredBy(t, conn, "shop.Users", "users-1-a")
	answered, stop := testbed.CallConstantly(t, conn, "shop.Users")
	n.stopController()
	token, err := os.ReadFile(filepath.Join(web.dir, "token"))
	if err != nil {
		t.Fatal(err)
	}
	if err := n.openStream(web.id, string(token)); err != nil {
		t.Errorf("a token that was checked before: %v", err)
	}
	if err := n.openStream(web.id, n.control.Token(web.pod)); status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "reconnect") {
		t.Errorf("a new token: %v, want UNAVAILABLE", err)
	}
	a.Stop()
	testbed.WaitMoreCalls(t, answered)
	a = n.start().WaitReady()
	a.WaitPart("tls-clients", "on")
	info, err := os.Stat(filepath.Join(n.stateDir, "client-tls.pem"))
	if err != nil || info.Mode() != 0o600 {
		t.Errorf("the file of the certificate: %v, %v", info, err)
	}
	rig.Eventually(t, testbed.Timeout, func() error { _, err := a.IdentityOf(web.id); return err })
	testbed.WaitMoreCalls(t, answered)
	stop()

	a.Stop()
	if out, errs, code := testbed.RunCommand(t, "uninstall", "node", "--ads-socket", n.ADSSocket, "--admin-socket", n.AdminSocket, "--state-dir", n.stateDir, "--redirect-dir", filepath.Join(t.TempDir(), "none")); code != 0 {
		t.Errorf("uninstall: exit %d, %s%s", code, out, errs)
	}
	if _, err := os.Stat(n.stateDir); !errors.Is(err, os.ErrNotExist) {
		files, _ := os.ReadDir(n.stateDir)
		t.Errorf("uninstall left the state directory with %v: %v", files, err)
	}
}

func TestUpdateOfTheAgentMovesClientsToItsSuccessor(t *testing.T) {
	n := newNode(t)
	n.serve("users-1-a", "shop.Users")
	first := n.start("--takeover").WaitReady()
	n.UseOwnSocket(t, first)
	web := n.newCaller("web")
	_, conn := web.startSidecar()
	testbed.WaitAnsweredBy(t, conn, "shop.Users", "users-1-a")
	_, stop := testbed.CallConstantly(t, conn, "shop.Users")
	web.project(n.control.Token(web.pod)) // the next stream has the new token
	second := n.start("--takeover")
	n.UseOwnSocket(t, second)
	second.WaitLive()
	rig.Eventually(t, testbed.Timeout, func() error { _, err := second.IdentityOf(web.id); return err })
	first.WaitPart("tls-clients", "on: by another agent")
	if got := second.Metric(`fingerpost_client_tokens_total{result="accepted"}`); got != "1" {
		t.Errorf("the successor accepted %s tokens, want 1", got)
	}
	first.Stop()
	n.serve("orders-1-a", "shop.Orders")
	testbed.WaitAnsweredBy(t, conn, "shop.Orders", "orders-1-a")
	stop()
}

func TestSilentConnectionsAreClosed(t *testing.T) {
	n := newNode(t)
	n.start().WaitReady().WaitPart("tls-clients", "on")
	address := net.JoinHostPort(n.address, fmt.Sprint(protocol.AgentPort))
	var closed sync.WaitGroup
	for name, open := range map[string]func(net.Conn) (net.Conn, error){
		"without a handshake": func(c net.Conn) (net.Conn, error) { return c, nil },
		"without a request": func(c net.Conn) (net.Conn, error) {
			secure := tls.Client(c, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}})
			return secure, secure.Handshake()
		},
		"without a call": func(c net.Conn) (net.Conn, error) {
			secure := tls.Client(c, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}})
			_, err := secure.Write([]byte("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00")) // with empty settings
			return secure, err
		},
	} {
		closed.Go(func() {
			raw, err := net.Dial("tcp", address)
			if err != nil {
				t.Error(err)
				return
			}
			defer raw.Close()
			conn, err := open(raw)
			if err == nil {
				err = conn.SetDeadline(time.Now().Add(testbed.Timeout))
			}
			if err == nil {
				_, err = io.Copy(io.Discard, conn)
			}
			if errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("a connection %s stays open", name)
			}
		})
	}
	closed.Wait()
}

func TestControllerReadsTheAdminAPI(t *testing.T) {
	n := newNode(t)
	a := n.start().WaitReady()
	a.WaitPart("tls-clients", "on")
	secret, err := n.control.Client.CoreV1().Secrets(n.control.Namespace).Get(t.Context(), protocol.CAName, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	ca := harness.LoadAuthority(t, secret.Data[corev1.TLSCertKey], secret.Data[corev1.TLSPrivateKeyKey])
	roots := x509.NewCertPool()
	roots.AddCert(ca.Certificate)
	own := ca.Issue(t, nil, protocol.ControllerName)
	request := func(method, path string, certificate *tls.Certificate) (int, error) {
		config := &tls.Config{RootCAs: roots}
		if certificate != nil {
			config.Certificates = []tls.Certificate{*certificate}
		}
		tr := &http.Transport{TLSClientConfig: config}
		defer tr.CloseIdleConnections()
		req, err := http.NewRequestWithContext(t.Context(), method, "https://"+net.JoinHostPort(n.address, fmt.Sprint(protocol.AgentPort))+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := (&http.Client{Transport: tr, Timeout: testbed.Timeout}).Do(req)
		if err != nil {
			return 0, err
		}
		defer resp.Body.Close()
		_, err = io.Copy(io.Discard, resp.Body)
		return resp.StatusCode, err
	}
	for _, c := range []struct {
		method, path string
		want         int
	}{
		{"GET", "/services", 200}, {"GET", "/status", 200}, {"GET", "/nothing", 404},
		{"POST", "/recollect", 403}, {"GET", "/debug/pprof/", 403}, {"GET", "/x/../debug/pprof/", 403},
	} {
		if code, err := request(c.method, c.path, own); code != c.want {
			t.Errorf("%s %s of the controller: %d, %v; want %d", c.method, c.path, code, err, c.want)
		}
	}
	for name, certificate := range map[string]*tls.Certificate{
		"no certificate":              nil,
		"a certificate of another CA": harness.NewAuthority(t).Issue(t, nil, protocol.ControllerName),
		"the certificate of an agent": ca.Issue(t, []netip.Addr{netip.MustParseAddr(n.address)}),
	} {
		if code, err := request("GET", "/services", certificate); err == nil {
			t.Errorf("a client with %s gets %d", name, code)
		}
	}
}

// Without the agent's Unix socket, the kernel does not report the sidecar's network namespace. The agent records it
// when the connection is opened instead.
func TestConnectionsOfPodsWithoutSocketAreRedirected(t *testing.T) {
	n := newNode(t)
	pod := n.serve("users-1-a", "shop.Users")
	clusterIP := n.api.CreateService("users", pod)
	redirecting := testbed.NewRedirectNode(t)
	a := n.start("--redirect", "--redirect-cgroup", redirecting.PodsCgroup, "--redirect-dir", redirecting.PinDir).WaitReady()
	redirecting.WaitRedirecting(a)
	web := n.newCaller("web")
	web.startRedirectedSidecar(redirecting.PodsCgroup)
	rig.Eventually(t, testbed.Timeout, func() error {
		conn := testbed.DialFrom(t, web.network, clusterIP, grpc.WithAuthority("users"))
		defer conn.Close()
		who, err := testbed.Call(t, conn, "shop.Users")
		if err != nil {
			return err
		}
		for _, p := range testbed.Query[[]agent.ProxyView](t, a, "proxies") {
			if p.ID == web.id && p.Calls.State == agent.CallsRedirected {
				return nil
			}
		}
		return fmt.Errorf("the call is answered by %s, and the pod's connections are not redirected", who)
	})

	t.Log("a connection ends when its Service has no endpoints")
	conn := testbed.DialFrom(t, web.network, clusterIP)
	defer conn.Close()
	testbed.WaitAnsweredBy(t, conn, "shop.Users", "users-1-a")
	n.api.Remove(t, pod)
	testbed.WaitDisconnected(t, conn, "shop.Users")
}

// The application's connection is redirected, so its calls need the clusters of redirected connections throughout.
func TestUpdateOfTheAgentFailsNoRedirectedCall(t *testing.T) {
	n := newNode(t)
	clusterIP := n.api.CreateService("users", n.serve("users-1-a", "shop.Users"))
	redirecting := testbed.NewRedirectNode(t)
	redirect := []string{"--takeover", "--redirect", "--redirect-cgroup", redirecting.PodsCgroup, "--redirect-dir", redirecting.PinDir}
	first := n.start(redirect...).WaitReady()
	n.UseOwnSocket(t, first)
	redirecting.WaitRedirecting(first)
	web := n.newCaller("web")
	web.startRedirectedSidecar(redirecting.PodsCgroup)
	var conn *grpc.ClientConn
	rig.Eventually(t, testbed.Timeout, func() error {
		if conn != nil {
			_ = conn.Close()
		}
		conn = testbed.DialFrom(t, web.network, clusterIP, grpc.WithAuthority("users"))
		if _, err := testbed.Call(t, conn, "shop.Users"); err != nil {
			return err
		}
		for _, p := range testbed.Query[[]agent.ProxyView](t, first, "proxies") {
			if p.ID == web.id && p.Calls.State == agent.CallsRedirected {
				return nil
			}
		}
		return errors.New("the connection is not redirected")
	})
	defer conn.Close()
	_, stop := testbed.CallConstantly(t, conn, "shop.Users")
	second := n.start(redirect...)
	n.UseOwnSocket(t, second)
	second.WaitLive()
	redirecting.WaitRedirecting(second)
	rig.Eventually(t, testbed.Timeout, func() error { _, err := second.IdentityOf(web.id); return err })
	first.WaitPart("tls-clients", "on: by another agent")
	first.Stop()
	stop()
}
