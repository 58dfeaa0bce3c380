//go:build integration

package costs_test

import (
	"fmt"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/mtlsfixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// TestPacketProgramsCost measures gRPC transfers on a direct connection to a detected port, which all four packet
// programs inspect. The programs are not pinned, so the control is the same connection while no agent runs.
func TestPacketProgramsCost(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	unnamed := func(p *corev1.Pod) { p.Spec.Containers[0].Ports[0].Name = "" }
	var servers []*testbed.TLSPod
	for _, id := range []string{"cart-1-a", "cart-1-b"} {
		servers = append(servers, n.NewPod(id, mtls.Disabled, unnamed).Serve(cartService, mtlsfixture.BulkStreams))
	}
	ip := n.Expose("cart", corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: grpcPort}}}, servers...)
	address := fmt.Sprint(ip, ":", grpcPort)
	flags := []string{"--balance-detected-ports", "--reset=false"} // the connection must stay direct
	n.RestartAgent(flags...)
	web := n.NewPod("web-1-a", mtls.Disabled).StartSidecar()
	conn := web.Dial(address)
	_, err := testbed.Call(t, conn, cartService)
	must(t, err)
	web.WaitRedirected(address)

	directions := []string{"download", "upload"}
	measure := func() (rates []float64) {
		for _, direction := range directions {
			transfers := make([]float64, 15)
			for i := range transfers {
				transfers[i] = mtlsfixture.Throughput(t, conn, direction == "upload")
			}
			slices.Sort(transfers)
			rates = append(rates, transfers[len(transfers)/2])
		}
		return rates
	}
	ratios := make([][]float64, len(directions))
	for range *costRounds {
		n.Agent.Stop()
		without := measure()
		n.RestartAgent(flags...)
		// The connection is reported once the programs are attached.
		rig.Eventually(t, testbed.Timeout, func() error {
			_, err := testbed.Call(t, conn, cartService)
			if count := n.Agent.Metric(`fingerpost_bypassing_connections{reason="cannot-reset"}`); err == nil && count != "1" {
				err = fmt.Errorf("%s connections are watched, want 1", count)
			}
			return err
		})
		for i, with := range measure() {
			t.Logf("%s: %.0f MB/s with the programs, %.0f without", directions[i], with, without[i])
			ratios[i] = append(ratios[i], with/without[i])
		}
	}
	for i, all := range ratios {
		slices.Sort(all)
		t.Logf("%s: median ratio %.2f, from %.2f to %.2f", directions[i], all[len(all)/2], all[0], all[len(all)-1])
	}
}
