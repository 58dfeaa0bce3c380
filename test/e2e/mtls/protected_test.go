//go:build integration

package mtls_test

import (
	"fmt"
	"net/http"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/mtlsfixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestEnforcedPolicyMakesAPermissivePodStrictForInboundConnections(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	installPolicies(n)
	ns, fingerpost := n.API.NS, askCluster(n)
	db := n.NewPod("db-1-a", mtls.Permissive, withSQLPort).StartSidecar().Serve(cartService)
	web, legacy := n.NewPod("web-1-a", mtls.Permissive).StartSidecar(), n.NewPod("legacy-1-a", mtls.Disabled).Serve(stockService)
	serveGreeting(t, db, sqlPort)
	apply := func(mode string, rule authz.Rule) { kubectl(n, policyFor(n, mode, rule), "apply", "-f", "-") }
	waitGreeted := func(from *testbed.TLSPod, want bool) {
		t.Helper()
		rig.Eventually(t, testbed.Timeout, func() error {
			if err := greet(t, from, db); (err == nil) != want {
				return fmt.Errorf("%s is greeted: %t, want %t", from.ID, err == nil, want)
			}
			return nil
		})
	}

	t.Log("shadow mode only reports the plaintext caller")
	apply(authz.ModeShadow, authz.Rule{AllCalls: new(true)})
	waitGreeted(legacy, true)
	waitOutput(n, "authz enforce "+ns, `rejects the plaintext callers.*5432 of Deployment/db`, `nothing was changed`)

	t.Log("enforced")
	fingerpost("authz", "enforce", ns, "--force")
	waitGreeted(legacy, false)
	waitGreeted(web, false)
	mtlsfixture.WaitCode(t, web, codes.OK)
	waitTunnel(n, "ads", db, grpcPort, http.StatusForbidden)
	waitOutput(n, "tls status", `db-1-a +permissive \(strict inbound\)`, `enforced AuthorizationPolicy rejects \S+/legacy-1-a`)
	apply(authz.ModeEnforce, authz.Rule{Ports: []int32{sqlPort}})
	waitGreeted(web, true)

	t.Log("the pod still calls servers without mTLS")
	testbed.WaitAnsweredBy(t, db.Sidecar.Conn, stockService, "legacy-1-a")
	testbed.WaitAnsweredBy(t, db.Dial(fmt.Sprint(legacy.IP, ":", grpcPort)), stockService, "legacy-1-a")

	t.Log("an agent that cannot read the policies keeps the pod closed")
	t.Cleanup(func() { kubectl(n, "", "apply", "-f", authorizationManifest) })
	kubectl(n, "", "delete", "clusterrolebinding", "fingerpost-policies-view")
	n.RestartAgent()
	waitOutput(n, "status -o wide", `authorization +off: policies not loaded yet.*forbidden`, `strict +on`)
	if greet(t, legacy, db) == nil {
		t.Error("the pod accepts plaintext")
	}
	kubectl(n, "", "apply", "-f", authorizationManifest)

	t.Log("shadow mode opens it again")
	apply(authz.ModeShadow, authz.Rule{Ports: []int32{sqlPort}})
	waitGreeted(legacy, true)
}
