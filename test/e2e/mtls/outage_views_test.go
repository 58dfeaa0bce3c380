//go:build integration

package mtls_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// The metrics in this test are the inputs of TestOutagesAlertWithinTwoMinutes in test/e2e/monitor.
func TestViewsShowDenialsAndABlockedPort(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	installPolicies(n)
	policy := policyFor(n, authz.ModeEnforce, authz.Rule{Ports: []int32{grpcPort}})
	// A pod with an enforced policy has no plaintext fallback, so the policy must not target stock.
	policy = strings.Replace(policy, `{"kind":"Namespace"}`, `{"kind":"Deployment","name":"cart"}`, 1)
	kubectl(n, policy, "apply", "-f", "-")
	t.Cleanup(func() { kubectl(n, policy, "delete", "-f", "-") })

	// The application forwards a denial that it received itself.
	forward := grpc.UnaryInterceptor(func(ctx context.Context, _ any, _ *grpc.UnaryServerInfo, _ grpc.UnaryHandler) (any, error) {
		_ = grpc.SetTrailer(ctx, metadata.Pairs(callstats.RejectionHeader, callstats.Denied))
		return nil, status.Error(codes.PermissionDenied, "not your cart")
	})
	cart := n.NewPod("cart-1-a", mtls.Permissive).StartSidecar().Serve(cartService, forward)
	stock := startServer(n, "stock-1-a", mtls.Permissive, stockService)
	drop := exec.Command(harness.Program(t, "iptables"), "-w", "-A", "INPUT", "-p", "tcp", "--dport", fmt.Sprint(mtls.Port), "-j", "DROP")
	must(t, stock.Network.Do(drop.Run))
	spec := corev1.ServiceSpec{Ports: []corev1.ServicePort{{Name: "grpc", Port: grpcPort}}}
	toCart, toStock := fmt.Sprint(n.Expose("cart", spec, cart), ":", grpcPort), fmt.Sprint(n.Expose("stock", spec, stock), ":", grpcPort)
	web, ads := n.NewPod("web-1-a", mtls.Permissive).StartSidecar(), n.NewPod("ads-1-a", mtls.Strict).StartSidecar()

	// Each call has its own connection, because the first ones may precede the redirection.
	repeat := func(timeout time.Duration, call func(context.Context)) (stop func()) {
		tick := time.Tick(300 * time.Millisecond)
		_, stop = testbed.RepeatCall(t, func(int64) error {
			<-tick
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			call(ctx)
			return nil
		})
		return stop
	}
	say := func(from *testbed.TLSPod, to, service string) func(context.Context) {
		return func(ctx context.Context) {
			conn := testbed.DialFrom(t, from.Network, to)
			defer conn.Close()
			_, _ = demo.Say(ctx, conn, service)
		}
	}
	defer repeat(testbed.Timeout, say(web, toCart, cartService))()
	defer repeat(testbed.Timeout, say(ads, toCart, cartService))()
	defer repeat(5*time.Second, say(web, toStock, stockService))()
	defer repeat(500*time.Millisecond, say(ads, toStock, stockService))()
	defer repeat(5*time.Second, func(ctx context.Context) {
		request, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+toCart, nil)
		if response, err := (&http.Transport{DialContext: ads.Network.Dial, DisableKeepAlives: true}).RoundTrip(request); err == nil {
			response.Body.Close()
		}
	})()

	waitMatches := func(get func() (string, error), patterns ...string) {
		t.Helper()
		rig.Eventually(t, 2*time.Minute, func() error {
			time.Sleep(500 * time.Millisecond) // scrapes are expensive
			text, err := get()
			for _, pattern := range patterns {
				if err == nil && !regexp.MustCompile(pattern).MatchString(text) {
					err = fmt.Errorf("no match for %s in\n%s", pattern, text)
				}
			}
			return err
		})
	}
	metrics := func() (string, error) {
		_, text, err := n.Agent.Get("/metrics")
		return text, err
	}
	waitMatches(metrics,
		`grpc_status="PERMISSION_DENIED",response_flags="",source_workload="web".*tls="true"`,
		`grpc_status="PERMISSION_DENIED",response_flags="DENIED",source_workload="ads"`,
		`http_response_status_code="403",response_flags="DENIED",source_workload="ads"`,
		`fingerpost_authorization_refused_total{destination_workload="cart".*mode="enforce"} [1-9]`,
		`calls_total{.*destination_workload="stock".*"DEADLINE_EXCEEDED".*source_workload="ads".*tls="true"`,
		`fingerpost_plaintext_fallback_calls{destination_service="[^"]+/stock",source_workload="web"`)

	const failing, fellBack = ` +[\d.]+ +\d\d?(\.\d+)?% .*`, `/stock fell back from mTLS to plaintext.*port 15008`
	waitOutput(n, "top -o wide",
		`Deployment/cart`+failing+`PERMISSION_DENIED \(\d+ denied by policy\)`, `Deployment/stock`+failing+`DEADLINE_EXCEEDED`, fellBack)
	waitOutput(n, "explain call -o wide /shop.v1.Cart/Say --from "+ads.ID,
		`^FAILING.*denied by AuthorizationPolicy`, `last failed .*denied by policy`)
	waitOutput(n, "explain call -o wide /"+stockService+"/Say --authority stock:50051 --from "+web.ID,
		`^FAILING.*\bOK\b.*port 15008.*in plaintext`)
	ui := testbed.StartUI(t, nil, "--admin-socket", n.AdminSocket)
	page := func() (string, error) {
		var body json.RawMessage
		err := ui.Get(t, "calls", &body)
		return string(body), err
	}
	waitMatches(page, `"failures":[^\]]*denied by policy`, `"failures":[^\]]*DEADLINE_EXCEEDED`, fellBack)
}
