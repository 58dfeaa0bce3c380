//go:build integration

package mtls_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

const sqlPort, cachePort, grpcPort, greeting = 5432, 6379, 50051, "hello\n"

func withSQLPort(p *corev1.Pod) {
	p.Spec.Containers[0].Ports = append(p.Spec.Containers[0].Ports, corev1.ContainerPort{ContainerPort: sqlPort})
}

// serveGreeting starts a server that speaks first, and returns its number of accepted connections.
func serveGreeting(t *testing.T, p *testbed.TLSPod, port int) *atomic.Int64 {
	l := rig.Listen(t, p.Network, fmt.Sprint(p.IP, ":", port))
	t.Cleanup(func() { l.Close() })
	accepted := &atomic.Int64{}
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			accepted.Add(1)
			context.AfterFunc(t.Context(), func() { c.Close() })
			fmt.Fprint(c, greeting)
		}
	}()
	return accepted
}

// greet connects like an application, and returns nil if the server greets it. The connection stays open.
func greet(t *testing.T, from, to *testbed.TLSPod) error {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second) // a strict pod drops plaintext
	defer cancel()
	c, err := from.Network.Dial(ctx, "tcp", fmt.Sprint(to.IP, ":", sqlPort))
	if err != nil {
		return err
	}
	t.Cleanup(func() { c.Close() })
	must(t, c.SetDeadline(time.Now().Add(testbed.Timeout)))
	_, err = bufio.NewReader(c).ReadString('\n')
	return err
}

func installPolicies(n *testbed.TLSNode) {
	kubectl(n, "", "apply", "-f", authorizationManifest)
	// kubectl wait fails on a CRD that has no conditions yet, and discovery lags behind them.
	rig.Eventually(n.T, testbed.Timeout, func() error { return kubectlCommand(n, "", "get", authz.CRDName).Run() })
}

// policyFor returns a manifest whose rules have the workload web as their source.
func policyFor(n *testbed.TLSNode, mode string, rules ...authz.Rule) string {
	p := authz.New(n.API.NS, "all", mode, authz.Target{Kind: authz.KindNamespace})
	for i, rule := range rules {
		rule.Name = fmt.Sprint("rule-", i)
		rule.Sources = []authz.Source{{Type: authz.TypeWorkload, Workload: &authz.Reference{Name: "web"}}}
		p.Spec.Rules = append(p.Spec.Rules, rule)
	}
	text, err := json.Marshal(p)
	must(n.T, err)
	return string(text)
}

func TestSidecarsAcceptTunnelsOnlyToDeclaredPorts(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	db := n.NewPod("db-1-a", mtls.Permissive, withSQLPort).StartSidecar()
	serveGreeting(t, db, sqlPort)
	toCache := serveGreeting(t, db, cachePort)
	waitTunnel(n, "web", db, sqlPort, http.StatusOK)
	for _, port := range []uint16{cachePort, mtls.Port, 15001, 15003} {
		waitTunnel(n, "web", db, port, http.StatusNotFound)
	}
	if reached := toCache.Load(); reached > 0 {
		t.Errorf("%d refused tunnels reached a server", reached)
	}

	t.Log("a Service declares the port")
	n.Expose("cache", corev1.ServiceSpec{Ports: []corev1.ServicePort{{Name: "redis", Port: cachePort}}}, db.SetReady())
	waitTunnel(n, "web", db, cachePort, http.StatusOK)

	t.Log("a new agent sends the same routes")
	routes := func() string {
		return db.Sidecar.Admin(t, "/config_dump?resource=dynamic_route_configs&name_regex=inbound")
	}
	before := routes()
	n.RestartAgent()
	n.Agent.WaitAccepted(db.ID, "rds")
	if after := routes(); after != before { // includes the time of the last change
		t.Errorf("the routes changed from %s to %s", before, after)
	}

	t.Log("the Service is deleted")
	kubectl(n, "", "delete", "service,endpointslice", "--all")
	waitTunnel(n, "web", db, cachePort, http.StatusNotFound)
}

func TestObservedTunnelsBecomeEnforcedRules(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	installPolicies(n)
	ns, fingerpost := n.API.NS, askCluster(n)
	db := n.NewPod("db-1-a", mtls.Strict, withSQLPort).StartSidecar()
	accepted := serveGreeting(t, db, sqlPort)
	web, ads := n.NewPod("web-1-a", mtls.Strict).StartSidecar(), n.NewPod("ads-1-a", mtls.Strict).StartSidecar()
	rig.Eventually(t, testbed.Timeout, func() error { return greet(t, web, db) })

	t.Log("propose, while the connection is open")
	waitOutput(n, "authz propose "+ns, `name: tcp-from-web\s+ports:\s+- 5432\s`)
	proposed, _ := fingerpost("authz", "propose", ns)
	kubectl(n, proposed, "apply", "-f", "-")

	t.Log("shadow")
	waitOutput(n, "explain pod -o wide "+db.ID, `port 5432: allowed by db/tcp-from-web; others are allowed in shadow mode only`)
	db.Sidecar.WaitFor(t, testbed.Timeout, func() error {
		if !strings.Contains(db.Sidecar.Admin(t, "/config_dump?resource=dynamic_route_configs"), "tcp-from-web") {
			return fmt.Errorf("the sidecar lacks the policy; %s", n.Agent.Part("authorization"))
		}
		return nil
	})
	must(t, greet(t, ads, db))
	waitOutput(n, "authz denials "+ns, `Deployment/db +\S+/ads +TCP:5432 +1\+? +1 +0 +\S+ +denied`)
	waitOutput(n, "authz enforce "+ns, `deny these observed calls.*/ads to TCP:5432`, `nothing was changed`)

	t.Log("enforce")
	fingerpost("authz", "enforce", ns, "--force")
	waitTunnel(n, "probe", db, sqlPort, http.StatusForbidden)
	must(t, greet(t, web, db)) // the server has now accepted all earlier connections
	before := accepted.Load()
	for range 5 {
		if greet(t, ads, db) == nil {
			t.Error("the server greets a denied caller")
		}
	}
	must(t, greet(t, web, db))
	if got := accepted.Load() - before; got != 1 {
		t.Errorf("the server accepted %d connections, want only the allowed one", got)
	}
	waitOutput(n, "authz denials "+ns, `/ads +TCP:5432 +\S+ +1 +[1-5] +\S+ +denied`)

	t.Log("callers report tunnels too, in case the server's node is removed")
	waitCallerRow(n, "web", "TCP:5432", true)
	waitCallerRow(n, "ads", "TCP:5432", false)
}

func TestMethodRulesRevealTunneledGRPCAndCannotBeBypassed(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	installPolicies(n)
	ns := n.API.NS
	cart, web := startServer(n, "cart-1-a", mtls.Strict, cartService), n.NewPod("web-1-a", mtls.Strict).StartSidecar()
	address := fmt.Sprint(cart.IP, ":", grpcPort)
	// waitCall waits until a call on a new connection ends with the code, and the server sees the account.
	waitCall := func(code codes.Code, account string) {
		t.Helper()
		rig.Eventually(t, testbed.Timeout, func() error {
			conn := web.Dial(address)
			defer conn.Close()
			if _, got, err := callAs(t, conn, cartService); status.Code(err) != code || got != account {
				return fmt.Errorf("the server sees %q, want %q: %v", got, account, err)
			}
			return nil
		})
	}
	methods := func(name string) authz.Rule {
		return authz.Rule{GRPC: []authz.GRPCService{{Service: cartService, Methods: []string{name}}}}
	}
	explain := "explain call -o wide /shop.v1.Cart/Say --from " + web.ID + " --authority " + address
	waitCall(codes.OK, "web")
	waitOutput(n, "authz propose "+ns, `- 50051`, `hide their methods.*rule with grpc.*/web to TCP:50051`)
	waitOutput(n, "calls --unused", `Cart/Say`, `may be in use.*Deployment/cart.*rule with grpc`)

	kubectl(n, policyFor(n, authz.ModeEnforce, authz.Rule{Ports: []int32{sqlPort}}), "apply", "-f", "-")
	waitCall(codes.Unavailable, "")
	waitOutput(n, explain, `UNAVAILABLE`, `checked by port`, `rule with ports: \[50051\]`)

	kubectl(n, policyFor(n, authz.ModeShadow, methods("Other")), "apply", "-f", "-")
	// The server's sidecar can allow the tunnel again before the kernel sends new connections to the proxy.
	rig.Eventually(t, testbed.Timeout, func() error {
		waitCall(codes.OK, "web")
		out, errs, _ := testbed.RunCommand(t, "authz", "propose", ns, "--admin-socket", n.AdminSocket)
		if !strings.Contains(out, "name: from-web") || !strings.Contains(out, "- Say") {
			return fmt.Errorf("the proposal lacks the method:\n%s%s", out, errs)
		}
		return nil
	})

	kubectl(n, policyFor(n, authz.ModeEnforce, methods("Other")), "apply", "-f", "-")
	waitCall(codes.PermissionDenied, "")
	waitOutput(n, explain, `PERMISSION_DENIED`)

	say := methods("Say")
	say.Ports = []int32{grpcPort}
	kubectl(n, policyFor(n, authz.ModeEnforce, say), "apply", "-f", "-")
	waitCall(codes.OK, "web")
	waitOutput(n, explain, `allowed by rule all/rule-0`)
	waitTunnel(n, "web", cart, grpcPort, http.StatusForbidden)
}

func TestAPIServerRejectsInvalidPorts(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	installPolicies(n)
	valid := policyFor(n, authz.ModeEnforce, authz.Rule{Ports: []int32{1}})
	for ports, want := range map[string]string{
		"[]":      "at least 1 items",
		"[0]":     "greater than or equal to 1",
		"[65536]": "less than or equal to 65535",
		`["sql"]`: "must be of type integer",
	} {
		cmd := kubectlCommand(n, strings.Replace(valid, "[1]", ports, 1), "apply", "-f", "-")
		if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), want) {
			t.Errorf("ports %s: %v: %s", ports, err, out)
		}
	}
}
