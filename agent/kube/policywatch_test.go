package kube_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/agent/kube"
)

const cartPolicy = `
apiVersion: policy.fingerpost.dev/v1alpha1
kind: AuthorizationPolicy
metadata: {name: p}
spec:
  action: ALLOW
  targetRefs: [{kind: Deployment, name: cart}]
  rules: [{name: r, sources: [{type: ServiceAccount, serviceAccount: {name: web}}], grpc: [{service: shop.Cart, methods: [Get]}]}]
`

func waitPolicies(t *testing.T, src kube.Source, want string) {
	t.Helper()
	eventually(t, func() string {
		if got := src.Status().Policies; !strings.Contains(got, want) {
			return got + "; want " + want
		}
		return ""
	})
}

func TestPoliciesAreReadFromFiles(t *testing.T) {
	path := filepath.Join(t.TempDir(), "cluster.yaml")
	write := func(text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(cartPolicy + "  mode: Shadow\n")
	x := newFile(path)
	run(t, x.src)
	waitPolicies(t, x.src, "on: 0 enforced, 1 in shadow mode")
	write(strings.Replace(cartPolicy, "methods", "method", 1))
	waitPolicies(t, x.src, "default/p is invalid and allows no calls")
	write("items: []\n")
	waitPolicies(t, x.src, "on: 0 enforced, 0 in shadow mode")
}
