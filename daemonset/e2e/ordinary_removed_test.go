//go:build kind

package e2e_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// After Fingerpost is removed, the services of the application are rolled out one by one, each before its callers. So
// each rollout meets callers that still have their sidecars, and that nobody restarted.
func storeAfterRemoval(t *testing.T) {
	injectStore(t)
	m := watchIn(meshed, "app=customer")
	t.Log(uninstallCluster(t))
	for _, service := range []string{"currency", "risk", "catalog", "shipping", "payment", "cart", "orders"} {
		kubectl(t, "-n", meshed, "rollout", "restart", "deployment/"+service)
		rolledOut(t, meshed, "deployment/"+service)
	}
	r := m.end(t)
	t.Logf("%d of %d orders failed while Fingerpost was removed and then every service rolled out:\n%s", len(r.failed), r.orders(), summary(r.failed, r.start))
	// No agent warns callers that a pod is terminating. A Python server may close the connection during a call, and a
	// call that reached a server is never retried.
	reachedServer := func(l line) bool { return strings.HasSuffix(l.Message, "connection termination") }
	if broken := slices.DeleteFunc(r.failed, reachedServer); len(broken) > 0 {
		t.Errorf("%d orders found no server", len(broken))
	}
	eventually(t, waitTimeout, func() error {
		for _, p := range pods(t, meshed, "app") {
			if p.Labels["app"] != "customer" && injected(&p) {
				return fmt.Errorf("%s has a sidecar still", p.Name)
			}
		}
		return nil
	})
}
