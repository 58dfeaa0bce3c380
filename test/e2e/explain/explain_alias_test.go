//go:build integration

package explain_test

import (
	"fmt"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

func TestAdviceForAliasesAndServicesWithoutPortsNamesATarget(t *testing.T) {
	t.Parallel()
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	orders, _ := w.Serve("orders-1-a", []string{"shop.Orders"})
	w.Add(testbed.NewPod("web-1-a", testbed.NextAddr(), 50051))
	w.Objects = testbed.NewService("orders", 1, "grpc", orders)
	for name, spec := range map[string]string{
		"basket":   "type: ExternalName, externalName: orders.prod.svc.cluster.local",
		"trolley":  "type: ExternalName, externalName: basket.prod.svc.cluster.local.",
		"payments": "type: ExternalName, externalName: pay.example.com",
		"circle":   "type: ExternalName, externalName: circle.prod.svc.cluster.local",
		"dangling": "type: ExternalName, externalName: gone.prod.svc.cluster.local",
		"primary":  "type: ExternalName, externalName: db-0.members.prod.svc.cluster.local",
		"members":  "clusterIP: None",
		"syslog":   "clusterIP: 10.96.0.77, ports: [{port: 514, protocol: UDP}]",
	} {
		const service = "{apiVersion: v1, kind: Service, metadata: {name: %s, namespace: prod, uid: %[1]s}, spec: {%s}}"
		var object any
		if err := yaml.Unmarshal(fmt.Appendf(nil, service, name, spec), &object); err != nil {
			t.Fatal(err)
		}
		w.Objects = append(w.Objects, object)
	}
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: "prod/web-1-a"}}).MustSubscribe(xds.Listener)

	for authority, want := range map[string]string{
		"basket:80":    "behind the alias: orders.prod:80",
		"basket:81":    "behind the alias: orders.prod:80",
		"baskt:80":     "behind the alias: orders.prod:80",
		"trolley:80":   "behind the alias: orders.prod:80",
		"payments:443": "dial pay.example.com directly",
		"circle:80":    "leads back to itself",
		"dangling:80":  "Service prod/gone does not exist",
		"primary:2379": "behind the alias: db-0.members.prod.svc.cluster.local:2379",
		"membrs:2379":  "did you mean members:2379?",
		"members:peer": "dial members with the number of a port",
		"syslog:514":   "add a TCP port to Service prod/syslog",
	} {
		out := a.Run("explain", "call", "-o", "wide", "--from", "prod/web-1-a", "--authority", authority, "/shop.Orders/Say")
		if !strings.Contains(out, want) {
			t.Errorf("%s: no %q in\n%s", authority, want, out)
		}
	}
}
