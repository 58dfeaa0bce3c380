//go:build integration

package redirect_test

import (
	"testing"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// An agent releases the eBPF programs up to a second before it closes its streams.
func TestEndpointsChangeDuringAHandover(t *testing.T) {
	n, one, _ := redirectedShop(t)
	fixture.PinRoundRobin(n.Pods...) // only the handover may change the cluster
	old := n.StartRedirectingAgent()
	one.StartSidecar()
	WaitAnsweredBy(one, "10.96.0.10:80", "shop.Users", "users-1-a users-1-b")
	answered, stop := fixture.CallWithoutPause(t, one.Dial("10.96.0.10:80", "users.prod.svc:80"), "shop.Users")
	defer stop()
	const replaced = "cluster_manager.cluster_modified"
	sidecar := &testbed.Sidecar{Envoy: one.Envoy, T: t}
	before := sidecar.Stats(replaced)
	users := n.Objects[1].(*discoveryv1.EndpointSlice)
	for range 3 {
		next := n.StartAgent(t, "--takeover", "--source", n.Source(),
			"--redirect", "--redirect-cgroup", n.PodsCgroup, "--redirect-dir", n.PinDir)
		for i := range 10 {
			isReady := i%2 == 1
			users.Endpoints[0].Conditions = discoveryv1.EndpointConditions{Ready: &isReady, Serving: &isReady}
			n.Write()
			time.Sleep(150 * time.Millisecond)
		}
		n.UseOwnSocket(t, next)
		next.WaitReady()
		old.Stop()
		old = next
		n.WaitRedirecting(old)
		testbed.WaitMoreCalls(t, answered)
	}
	testbed.CheckSame(t, "replaced clusters", before, sidecar.Stats(replaced))
}
