//go:build integration

package commands_test

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestTopShowsTheCrossZoneShareWithAnyLoadBalancing(t *testing.T) {
	workloads := []struct {
		name, annotation, value string
		zones                   []string // the client is in z1
		low, high               float64
	}{
		{"even", annotations.Locality, "even", []string{"z1", "z2", "z3"}, 0.55, 0.78},
		{"zone", annotations.Locality, "zone", []string{"z1", "z1", "z2"}, 0, 0},
		{"robin", annotations.LoadBalancer, "round-robin", []string{"z1", "z2"}, 0.35, 0.65},
		{"single", annotations.Locality, "node", []string{"z2"}, 1, 1},
	}
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	for _, workload := range workloads {
		for i, zone := range workload.zones {
			p, _ := w.Serve(fmt.Sprintf("%s-1-%c", workload.name, 'a'+i), []string{workload.name + ".Service"})
			p.Spec.NodeName, p.Labels[corev1.LabelTopologyZone] = "node-"+zone, zone
			p.Annotations = map[string]string{workload.annotation: workload.value}
		}
	}
	client := w.Add(testbed.NewPod("web-1-a", testbed.NextAddr(), 1))
	client.Spec.Containers[0].Ports, client.Labels[corev1.LabelTopologyZone] = nil, "z1"
	agent := s.StartAgent(t, "--source", w.Write().Source(), "--identity=false").WaitReady()
	s.StartSidecar(t, "delta", "prod/web-1-a")
	conn := s.DialSidecar(t, nil, "")
	_, stop := testbed.RepeatCall(t, func(i int64) error {
		_, err := testbed.Call(t, conn, workloads[int(i)%len(workloads)].name+".Service")
		return err
	})
	defer stop()

	for _, want := range workloads {
		rig.Eventually(t, 2*time.Minute, func() error {
			out, errs, _ := testbed.RunCommand(t, "top", want.name, "-o", "json", "--admin-socket", s.AdminSocket)
			var rows []struct {
				Share *float64 `json:"cross_zone"`
			}
			if json.Unmarshal([]byte(out), &rows) != nil || len(rows) != 1 || rows[0].Share == nil ||
				*rows[0].Share < want.low || *rows[0].Share > want.high {
				return fmt.Errorf("want cross_zone between %g and %g for %s: %s%s", want.low, want.high, want.name, out, errs)
			}
			return nil
		})
	}
	_, metrics, err := agent.Get("/metrics")
	if err != nil {
		t.Fatal(err)
	}
	const series = `fingerpost_zone_calls_total{cross_zone="true",destination_revision="zone-1",destination_workload="zone",` +
		`destination_workload_namespace="prod",source_workload="web",source_workload_namespace="prod"} 0 `
	if err := checkLine(metrics, series); err != nil {
		t.Error(err)
	}
}
