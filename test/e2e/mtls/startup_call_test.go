//go:build integration

package mtls_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/mtlsfixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// waitCallerRow waits until the agent has evaluated a caller's own report.
func waitCallerRow(n *testbed.TLSNode, caller, method string, permitted bool) {
	n.T.Helper()
	rig.Eventually(n.T, testbed.Timeout, func() error {
		var report authz.Report
		_, text, err := n.Agent.Get("/calls/inbound?days=1&namespace=" + n.API.NS)
		if err != nil || json.Unmarshal([]byte(text), &report) != nil || !slices.ContainsFunc(report.CallerRows, func(r authz.Row) bool {
			return r.Caller.ServiceAccount == caller && r.Method == method && r.Permitted == permitted
		}) {
			return fmt.Errorf("no report of %s about %s with permitted=%t: %s, %v", caller, method, permitted, text, err)
		}
		return nil
	})
}

// waitChat waits until a stream of a pod is answered by cart-2-a, or ends with the given error code.
func waitChat(t *testing.T, from *testbed.TLSPod, want codes.Code) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		ctx, cancel := context.WithTimeout(t.Context(), testbed.Timeout)
		defer cancel()
		stream, err := demo.Chat(ctx, from.Sidecar.Conn, cartService)
		if err != nil {
			return err
		}
		answer, err := stream.Ask("hello")
		if status.Code(err) != want || err == nil && !strings.HasPrefix(answer, "cart-2-a") {
			return fmt.Errorf("the stream of %s gets %q and %v, want %s", from.ID, answer, err, want)
		}
		return nil
	})
}

func TestStartupCallSurvivesEnforcementAndARestart(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	installPolicies(n)
	ns, fingerpost := n.API.NS, askCluster(n)
	n.LabelNamespace(mtls.Permissive)

	t.Log("the client calls Say only at startup, before the server has mTLS, and then only Chat")
	plain, web := startServer(n, "cart-1-a", mtls.Disabled, cartService), n.NewPod("web-1-a", "").StartSidecar()
	mtlsfixture.WaitCode(t, web, codes.OK)
	waitOutput(n, "calls -A", `Deployment/web +\S*Deployment/cart .*Cart/Say`)
	cart := startServer(n, "cart-2-a", "", cartService)
	n.API.Remove(t, plain.Pod)
	waitChat(t, web, codes.OK)

	t.Log("tls status forgets a plaintext caller when its pod is deleted")
	old := n.NewPod("web-0-a", mtls.Disabled)
	conn := old.Dial(cart.IP + ":50051")
	testbed.WaitAnsweredBy(t, conn, cartService, "cart-2-a")
	waitOutput(n, "tls status", `would reject \S+/web-0-a`)
	must(t, conn.Close())
	n.API.Remove(t, old.Pod)
	rig.Eventually(t, testbed.Timeout, func() error {
		out, errs, code := testbed.RunCommand(t, "tls", "status", "--admin-socket", n.AdminSocket)
		if out += errs; code != 0 || strings.Contains(out, "web-0-a") || strings.Contains(out, old.IP) {
			return fmt.Errorf("tls status lists the deleted caller:\n%s", out)
		}
		return nil
	})
	n.LabelNamespace(mtls.Strict)

	t.Log("enforce refuses a policy that lacks the startup call")
	chat := authz.Rule{GRPC: []authz.GRPCService{{Service: cartService, Methods: []string{"Chat"}}}}
	kubectl(n, policyFor(n, authz.ModeShadow, chat), "apply", "-f", "-")
	waitOutput(n, "authz denials "+ns, `Deployment/cart +\S+/web +shop.v1.Cart/Say +- +- +- +\S+ +denied`)
	waitOutput(n, "authz enforce "+ns, `deny these observed calls.*/web to shop.v1.Cart/Say`, `nothing was changed.*--force`)
	kubectl(n, "", "delete", "fpauthz", "all")

	t.Log("the proposal needs no --force")
	waitOutput(n, "authz propose "+ns, `- Chat\s+service: \S+\s+name: from-web`,
		`- Say\s+service: \S+\s+name: reported-by-web`, `\n  name: web\n`)
	proposed, _ := fingerpost("authz", "propose", ns)
	kubectl(n, proposed, "apply", "-f", "-")
	waitOutput(n, "authz enforce --dry-run "+ns, `/cart enforced`, `/web enforced`)
	fingerpost("authz", "enforce", ns)
	ads := n.NewPod("ads-1-a", "").StartSidecar()
	mtlsfixture.WaitCode(t, ads, codes.PermissionDenied)

	t.Log("the client restarts")
	web.Sidecar.Stop()
	n.API.Remove(t, web.Pod)
	web = n.NewPod("web-1-b", "").StartSidecar()
	waitSeenAs(t, web.Sidecar.Conn, cartService, map[string]string{"cart-2-a": "web"})

	t.Log("a wildcard allows all methods of its service")
	waitOutput(n, "authz propose --by service "+ns, `- '\*'\s+service: shop.v1.Cart\s+name: from-web`)
	waitChat(t, ads, codes.PermissionDenied)
	chat.GRPC[0].Methods = []string{authz.Any}
	kubectl(n, strings.Replace(policyFor(n, authz.ModeEnforce, chat), `"web"`, `"ads"`, 1), "apply", "-f", "-")
	mtlsfixture.WaitCode(t, ads, codes.OK)
	waitChat(t, ads, codes.OK)
}
