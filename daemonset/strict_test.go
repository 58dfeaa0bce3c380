//go:build integration

package daemonset_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

// checkStrictFailsClosed runs no controller, so nothing injects pods.
func checkStrictFailsClosed(t *testing.T, c *cluster) {
	const inject, strict = "fingerpost.dev/inject=envoy", "fingerpost.dev/tls=strict"
	const noSidecar, uncopied = "no sidecar was injected", "did not copy its labels"
	c.run(t, upgrade+"chart --set controller.enabled=true,injection.method=webhook")
	plain, onlyStrict, both := c.Namespace(t), c.Namespace(t), c.Namespace(t)
	c.run(t, "kubectl label namespace "+onlyStrict+" "+both+" "+strict)
	c.run(t, "kubectl label namespace "+both+" "+inject)
	c.run(t, "kubectl create deployment web --image=web -n "+plain)
	c.run(t, "kubectl create deployment web --image=web -n "+onlyStrict)
	expect := func(namespace, command, want string) {
		t.Helper()
		rig.Eventually(t, timeout, func() error {
			out, _ := c.try(t, "kubectl "+command+" --dry-run=server -n "+namespace)
			if !strings.Contains(out, want) {
				return fmt.Errorf("%s: no %q in\n%s", command, want, out)
			}
			return nil
		})
	}
	const pod, label, allowed = "run web --image=web ", "label deployment web ", "(server dry run)"
	expect(both, pod, noSidecar)
	expect(both, pod+`--overrides={"spec":{"hostNetwork":true}}`, "the pod uses hostNetwork")
	expect(onlyStrict, pod+"-l "+inject, noSidecar)
	expect(plain, pod+"-l "+inject+","+strict, noSidecar)
	expect(plain, pod+"-l "+strict, "the pod gets no sidecar")
	expect(plain, label+strict, uncopied)
	expect(onlyStrict, label+inject, uncopied)

	expect(both, pod+"-l fingerpost.dev/inject=false", allowed)
	expect(both, pod+"-l fingerpost.dev/tls=permissive", allowed)
	expect(onlyStrict, pod, allowed)
	expect(plain, label+inject, allowed)

	c.startController(t)
	expect(both, pod+`--overrides={"spec":{"serviceAccountName":"default"}}`, allowed)
	expect(plain, label+inject+" "+strict, allowed)
	c.run(t, uninstall)
}

func TestStrictPolicyIsInstalledWithEveryInjectionMethod(t *testing.T) {
	const policy = "ValidatingAdmissionPolicy/fingerpost-strict"
	named(t, rendered(t, base), policy)
	for _, method := range []string{"policy", "webhook", "none"} {
		named(t, template(t, builtIn+",injection.method="+method), policy)
	}
}
