//go:build integration

package mtls_test

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"testing"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/dataplane/wellknown"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/mtlsfixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

var memoryWait = flag.Duration("memory-wait", 0, "how long to wait for a sidecar to return memory, which takes about 6m")

// allocatedMiB returns the part of a sidecar's heap that is in use.
func allocatedMiB(t *testing.T, p *testbed.TLSPod) int {
	var memory struct {
		Allocated int `json:"allocated,string"`
	}
	must(t, json.Unmarshal([]byte(p.Sidecar.Admin(t, "/memory")), &memory))
	return memory.Allocated >> 20
}

// Thirty stalled streams fit the default request. This pod requests less, so it gets a warning.
func TestMemoryOfStalledStreamsIsBoundedReportedAndReturned(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	address := n.AddService("cart", n.NewPod("cart-1-a", mtls.Disabled).Serve(cartService, mtlsfixture.BulkStreams))
	web := n.NewPod("web-1-a", mtls.Disabled, func(p *corev1.Pod) {
		p.Spec.Containers = append(p.Spec.Containers, corev1.Container{
			Name:      injection.Container,
			Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{"memory": resource.MustParse("36Mi")}},
		})
	}).StartSidecar()
	conn := testbed.DialFrom(t, web.Network, address, grpc.WithStaticStreamWindowSize(64<<10))
	defer conn.Close()
	testbed.WaitAnsweredBy(t, conn, cartService, "cart-1-a")
	idle := allocatedMiB(t, web)

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for range 30 {
		mtlsfixture.StartBulk(ctx, t, conn, false)
	}
	waitEvent(n, web, wellknown.ReasonUndersized, "sidecar-memory-request")
	n.Agent.WaitPart("sizing", "on: 1 sidecar")
	n.Agent.WaitMetric("fingerpost_undersized_sidecars", "1")
	if held := allocatedMiB(t, web) - idle; held > 48 { // an idle sidecar takes 16 of the 64 MiB
		t.Errorf("30 stalled streams hold %d MiB", held)
	}

	cancel()
	rig.Eventually(t, testbed.Timeout+*memoryWait, func() error {
		resident := testbed.ProcStatus(t, web.Sidecar.Pid(), "RssAnon") >> 10
		if *memoryWait > 0 && resident >= 36 {
			return fmt.Errorf("%d MiB are still resident", resident)
		}
		if held := allocatedMiB(t, web) - idle; held > 8 {
			return fmt.Errorf("canceled streams hold %d MiB", held)
		}
		return nil
	})
}

func TestIdleSidecarsShrinkTheirHeap(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	for _, mode := range []string{mtls.Disabled, mtls.Permissive} {
		p := n.NewPod("web-1-"+mode, mode)
		p.Bootstrap.Stats = "all"
		p.StartSidecar().Sidecar.WaitFor(t, testbed.Timeout, func() error {
			if active, _ := p.Sidecar.Stat("overload.envoy.overload_actions.shrink_heap.active"); active != 1 {
				return fmt.Errorf("the sidecar of %s does not shrink its heap", p.ID)
			}
			return nil
		})
	}
}
