package podrecord_test

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
)

func TestNamesThatOnlySuggestGRPCDoNotMarkAPort(t *testing.T) {
	pod := podtest.ServingPod("a", "u", "192.0.2.1")
	pod.Spec.InitContainers = []corev1.Container{{Ports: []corev1.ContainerPort{{Name: "init-grpc", ContainerPort: 9}}}}
	pod.Spec.Containers = []corev1.Container{{Ports: []corev1.ContainerPort{
		{Name: "grpc-api", ContainerPort: 1},
		{Name: "jaeger-grpc", ContainerPort: 2},
		{Name: "tcp-grpc-api", ContainerPort: 3},
		{Name: "udp-grpc", ContainerPort: 4, Protocol: corev1.ProtocolUDP},
		{Name: "rpc", ContainerPort: 5},
		{Name: "wide-grpc", ContainerPort: 70000},
	}}}
	r := podrecord.Convert(pod)
	if len(r.Hints) != 1 || r.Hints[0].Port != 1 || !slices.Equal(r.Suggested, []uint16{2, 3}) {
		t.Errorf("marked %v, suggested %v", r.Hints, r.Suggested)
	}
}

func TestExcludePortsAnnotation(t *testing.T) {
	for value, tc := range map[string]struct {
		want    []uint16
		ignored string
	}{
		"26257":          {want: []uint16{26257}},
		" 9000, 80,9000": {want: []uint16{80, 9000}},
		"80,sql":         {want: []uint16{80}, ignored: `"sql"`},
		"0":              {ignored: `"0"`},
		"65536":          {ignored: `"65536"`},
		"80-90":          {ignored: `"80-90"`},
	} {
		pod := podtest.ServingPod("a", "u", "192.0.2.1")
		pod.Annotations = map[string]string{annotations.ExcludePorts: value}
		r := podrecord.Convert(pod)
		notes := strings.Join(r.Notes(), "\n")
		isNamed := strings.Contains(notes, annotations.ExcludePorts) && strings.Contains(notes, tc.ignored)
		if !slices.Equal(r.ExcludedPorts, tc.want) || isNamed != (tc.ignored != "") {
			t.Errorf("%q: excluded %v, notes %q", value, r.ExcludedPorts, notes)
		}
	}
}

func TestInvalidIdentityPortsCloseAllTunnels(t *testing.T) {
	for value, isValid := range map[string]bool{"80": true, " 81, 80": true, "80,": true, "": true, "80,http": false, "79-81": false} {
		pod := podtest.ServingPod("a", "u", "192.0.2.1")
		pod.Annotations = map[string]string{annotations.IdentityPorts: value}
		r := podrecord.Convert(pod)
		isReported := strings.Contains(strings.Join(r.Notes(), "\n"), "accepts no tunnels")
		if r.RefusesTunnels(80) != (value != "") || r.RefusesTunnels(5432) == isValid || isReported == isValid {
			t.Errorf("%q: ports %v, invalid: %t, notes %q", value, r.IdentityPorts, r.InvalidIdentityPorts, r.Notes())
		}
	}
}
