package kube_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/measure"
)

// largeService returns one Service whose pods have one owner, in small EndpointSlices.
func largeService(pods int) string {
	const perSlice = 5
	var b strings.Builder
	b.WriteString(`{"apiVersion": "v1", "kind": "List", "items": [
{"apiVersion": "v1", "kind": "Service", "metadata": {"namespace": "prod", "name": "cart"}, "spec": {"ports": [{"name": "grpc", "port": 80}]}}`)
	var endpoints []string
	for i := range pods {
		ip := fmt.Sprintf("10.0.%d.%d", i/250, 1+i%250)
		fmt.Fprintf(&b, `,{"apiVersion": "v1", "kind": "Pod", "metadata": {"namespace": "prod", "name": "cart-%[1]d", "uid": "u%[1]d",
"ownerReferences": [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "cart", "uid": "rs", "controller": true}]},
"status": {"phase": "Running", "podIP": %[2]q, "conditions": [{"type": "Ready", "status": "True"}]}}`, i, ip)
		endpoints = append(endpoints, fmt.Sprintf(`{"addresses": [%q], "targetRef": {"kind": "Pod", "uid": "u%d"}}`, ip, i))
		if len(endpoints) < perSlice {
			continue
		}
		fmt.Fprintf(&b, `,{"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
"metadata": {"namespace": "prod", "name": "cart-%d", "labels": {"kubernetes.io/service-name": "cart"}},
"ports": [{"name": "grpc", "port": 50051}], "endpoints": [%s]}`, i, strings.Join(endpoints, ","))
		endpoints = nil
	}
	return b.String() + "]}"
}

func TestWorkToLoadAServiceIsProportionalToItsPods(t *testing.T) {
	allocated := func(pods int) float64 {
		path := filepath.Join(t.TempDir(), "world.json")
		write(t, path, largeService(pods))
		x := newFile(path)
		before := measure.Allocated()
		stop := run(t, x.src)
		waitSynced(t, x.src)
		after := measure.Allocated()
		stop()
		if got := len(served(x.dir)); got != pods {
			t.Fatalf("%d of %d pods are served", got, pods)
		}
		return float64(after - before)
	}
	if ratio := allocated(2000) / allocated(200); ratio > 15 {
		t.Errorf("ten times the pods allocate %.1f times the bytes", ratio)
	}
}
