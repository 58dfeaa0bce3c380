//go:build integration

package mtls_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/mtlsfixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

// withoutLogger returns the options for an Envoy that lacks an access logger.
func withoutLogger(name string) harness.EnvoyOptions {
	return harness.EnvoyOptions{Args: []string{"--disable-extensions", "envoy.access_loggers/envoy.access_loggers." + name}}
}

func startWith(p *testbed.TLSPod, envoy harness.EnvoyOptions) *testbed.TLSPod {
	p.Envoy = &envoy
	return p.StartSidecar()
}

// waitTotals waits until the node has counted exactly these calls and connections to a workload.
func waitTotals(n *testbed.TLSNode, callee string, want map[string]uint64) {
	n.T.Helper()
	rig.Eventually(n.T, testbed.Timeout, func() error {
		var reports []callstats.Report
		_, body, err := n.Agent.Get("/calls")
		must(n.T, err)
		must(n.T, json.Unmarshal([]byte(body), &reports))
		got := map[string]uint64{}
		for _, r := range reports[0].Rows {
			for _, o := range r.Outcomes {
				if r.Callee.Workload == callee && r.Latency.Seconds > 0 {
					got[fmt.Sprint(r.Method, " ", o.Status, " tls=", r.Encrypted)] += o.Total
				}
			}
		}
		for _, c := range reports[0].Connections {
			if c.Callee.Workload == callee {
				got[fmt.Sprint("connections tls=", c.Encrypted)] += c.Opened.Total
			}
		}
		if !maps.Equal(got, want) {
			return fmt.Errorf("counted %v, want %v: %s", got, want, body)
		}
		return nil
	})
}

// The table follows docs/reference/compatibility.md.
func TestSupportedEnvoysBalanceAndCountCalls(t *testing.T) {
	for _, c := range []struct {
		name, mode string
		envoy      harness.EnvoyOptions
	}{
		{"1.37", mtls.Disabled, harness.EnvoyOptions{Tool: tools.Envoy137}},
		{"1.38", mtls.Disabled, harness.EnvoyOptions{Tool: tools.Envoy138}},
		{"1.39", mtls.Disabled, harness.EnvoyOptions{Tool: tools.Envoy139}},
		{"default", mtls.Strict, harness.EnvoyOptions{}},
		{"without the stats logger", mtls.Strict, withoutLogger("stats")},
	} {
		t.Run(c.name, func(t *testing.T) {
			n, encrypted := testbed.NewTLSNode(t, nil), c.mode != mtls.Disabled
			serve := func(id, service string) *testbed.TLSPod {
				p := n.NewPod(id, c.mode)
				if encrypted {
					startWith(p, c.envoy)
				}
				return p.Serve(service)
			}
			stock := n.AddService("stock", serve("stock-1-a", stockService))
			cart := n.AddService("cart", serve("cart-1-a", cartService), serve("cart-1-b", cartService))
			web := startWith(n.NewPod("web-1-a", c.mode), c.envoy)
			n.Agent.WaitProviderIn(n.API.NS, stockService, "stock-1-a, 0 conflicting")
			for _, address := range []string{cart, stock} {
				waitOutput(n, "explain call -o wide /a.B/C --from "+web.ID+" --authority "+address, `are redirected to the sidecar`)
			}
			testbed.WaitAnsweredBy(t, web.Sidecar.Conn, cartService, "cart-1-a", "cart-1-b")
			testbed.WaitAnsweredBy(t, web.Dial(cart), cartService, "cart-1-a", "cart-1-b")

			conn := web.Dial(stock)
			for range 10 {
				_, err := testbed.Call(t, conn, stockService)
				must(t, err)
			}
			err := conn.Invoke(testbed.WithTimeout(t), "/shop.v1.Stock/Invented", &emptypb.Empty{}, &emptypb.Empty{})
			if status.Code(err) != codes.Unimplemented {
				t.Fatalf("a nonexistent method returned %v", err)
			}
			waitTotals(n, "Deployment/stock", map[string]uint64{
				fmt.Sprint("shop.v1.Stock/Say OK tls=", encrypted):              10,
				fmt.Sprint("shop.v1.Stock/other UNIMPLEMENTED tls=", encrypted): 1,
			})
		})
	}
}

func TestTLSWorksWithoutTheStatsLogger(t *testing.T) {
	n, envoy := testbed.NewTLSNode(t, nil), withoutLogger("stats")
	ns := n.API.NS
	startWith(n.NewPod("cart-1-a", mtls.Strict), envoy).Serve(cartService, echoCaller)
	db := startWith(n.NewPod("db-1-a", mtls.Strict, withSQLPort), envoy)
	serveEcho(t, db, sqlPort)
	web := startWith(n.NewPod("web-1-a", mtls.Strict), envoy)
	waitSeenAs(t, web.Sidecar.Conn, cartService, map[string]string{"cart-1-a": "web"})
	waitOutput(n, "proxies -A", `call metrics fall back to the access log`)

	t.Log("calls and tunnels are counted on both sides")
	rig.Eventually(t, testbed.Timeout, func() error {
		_, err := exchange(t, web, fmt.Sprint(db.IP, ":", sqlPort), 100)
		return err
	})
	installPolicies(n)
	waitTotals(n, "Deployment/db", map[string]uint64{"connections tls=true": 1})
	waitOutput(n, "authz propose "+ns, `name: from-web`, `- Say`, fmt.Sprint("- ", sqlPort))

	t.Log("a restart of the agent is reported as a possible loss")
	n.RestartAgent()
	waitOutput(n, "top -A", `call counts of .* may be too low`)
	waitOutput(n, "calls --unused -A", `access log entries are lost`)
	waitOutput(n, "authz propose "+ns, `lost access log entries.*Deployment/cart`)
	waitCounted(n, "fingerpost_calls_incomplete_reports_total")

	t.Log("denials are counted")
	kubectl(n, policyFor(n, authz.ModeEnforce), "apply", "-f", "-")
	mtlsfixture.WaitCode(t, web, codes.PermissionDenied)
	denials := regexp.MustCompile(`authorization_refused_total\{destination_workload="cart".*mode="enforce"\} [1-9]`)
	rig.Eventually(t, testbed.Timeout, func() error {
		if _, metrics, err := n.Agent.Get("/metrics"); !denials.MatchString(metrics) {
			return fmt.Errorf("no metric matches %s; error: %v", denials, err)
		}
		return nil
	})
}

func TestSidecarsWithoutTheStatsLoggerSurviveARollback(t *testing.T) {
	release := harness.Release(t, tools.LatestRelease)
	n, envoy := testbed.NewTLSNode(t, nil), withoutLogger("stats")
	cart := startWith(n.NewPod("cart-1-a", mtls.Strict), envoy).Serve(cartService, echoCaller)
	web, want := startWith(n.NewPod("web-1-a", mtls.Strict), envoy), map[string]string{"cart-1-a": "web"}
	waitSeenAs(t, web.Sidecar.Conn, cartService, want)

	n.TakeOver(release)
	for _, p := range []*testbed.TLSPod{cart, web} {
		n.Agent.WaitAccepted(p.ID, "lds", "cds", "rds") // the release's listeners replace the module's, which drain
	}
	waitSeenAs(t, web.Sidecar.Conn, cartService, want)
	ads := n.NewPod("ads-1-a", mtls.Strict).StartSidecar()
	waitSeenAs(t, ads.Sidecar.Conn, cartService, map[string]string{"cart-1-a": "ads"})
}
