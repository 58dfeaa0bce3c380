//go:build integration

package mtls_test

import (
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestCommandsKnowThatStrictIsNotEnforced(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	installPolicies(n)
	kubectl(n, policyFor(n, authz.ModeEnforce), "apply", "-f", "-")
	cart, legacy := startServer(n, "cart-1-a", mtls.Strict, cartService), n.NewPod("legacy-1-a", mtls.Disabled)
	n.AddService("cart", cart)
	explain := "explain call -o wide /shop.v1.Cart/Say --authority cart:80 --from " + legacy.ID
	enforce := "authz enforce --dry-run -n " + n.API.NS
	const warning = "whose nodes do not enforce strict mode"
	checkOmits := func(command, text string) {
		t.Helper()
		out, errs, _ := testbed.RunCommand(t, append(strings.Fields(command), "--admin-socket", n.AdminSocket)...)
		if strings.Contains(out+errs, text) {
			t.Errorf("fingerpost %s says %q:\n%s%s", command, text, out, errs)
		}
	}
	waitOutput(n, explain, "rejects plaintext")
	checkOmits(enforce, warning)
	checkOmits("tls status", "not enforced")

	n.DisableRedirection()
	testbed.WaitAnsweredBy(t, legacy.Dial(cart.IP+":50051"), cartService, "cart-1-a")
	waitOutput(n, "tls status", `cart-1-a +strict \(not enforced\)`, "plaintext is NOT blocked")
	waitOutput(n, explain, "plaintext is NOT blocked", "plaintext calls are not checked")
	checkOmits(explain, "rejects plaintext")
	waitOutput(n, enforce, warning+`.*Deployment/cart \(1 of 1 pod\)`)
}
