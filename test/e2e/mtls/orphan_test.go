//go:build integration

package mtls_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestOrphanedPodKeepsItsRulesAndIdentity(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	cart := n.NewPod("cart-0", mtls.Strict, func(p *corev1.Pod) {
		p.GenerateName, p.OwnerReferences[0].Kind = "cart-", "StatefulSet"
		delete(p.Labels, "pod-template-hash")
	}).StartSidecar().Serve(cartService, echoCaller)
	address := n.AddService("cart", cart)
	web := n.NewPod("web-7d9c5f6b8-x7k2p", mtls.Strict, func(p *corev1.Pod) { p.GenerateName = "web-7d9c5f6b8-" })
	ads := n.NewPod("ads-1-a", mtls.Strict).StartSidecar().Dial(address)

	installPolicies(n)
	// The message of a denial names the rule, and so shows which version of the policy a sidecar has.
	applyRule := func(name string) {
		policy := authz.New(n.API.NS, "cart", authz.ModeEnforce, authz.TargetOf("StatefulSet/cart"))
		policy.Spec.Rules = []authz.Rule{{
			Name:    name,
			Sources: []authz.Source{{Type: authz.TypeWorkload, Workload: &authz.Reference{Name: "web"}}},
		}}
		text, err := json.Marshal(policy)
		must(t, err)
		kubectl(n, string(text), "apply", "-f", "-")
		rig.Eventually(t, testbed.Timeout, func() error {
			_, err := testbed.Call(t, ads, cartService)
			if status.Code(err) != codes.PermissionDenied || !strings.Contains(err.Error(), name) {
				return fmt.Errorf("a caller without a rule gets %v, want a denial that names %s", err, name)
			}
			return nil
		})
	}
	applyRule("while-owned")

	const orphan = `{"metadata":{"ownerReferences":null,"labels":{"pod-template-hash":null}}}`
	kubectl(n, "", "patch", "pod", "cart-0", web.Pod.Name, "--type=merge", "-p", orphan)
	// The sidecar starts only now, so that its certificate is issued to an orphan.
	fromWeb, allowed := web.StartSidecar().Dial(address), map[string]string{"cart-0": "web"}
	waitSeenAs(t, fromWeb, cartService, allowed)
	applyRule("while-orphaned")

	n.RestartAgent()
	applyRule("after-restart")
	waitSeenAs(t, fromWeb, cartService, allowed)
}
