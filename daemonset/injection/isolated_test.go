package injection_test

import (
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/daemonset/injection"
)

// The API servers of the other tests drop the field, so this pod is not among the files in testdata/refuse.
func TestPodWithAnIsolatedNetworkGetsNoSidecar(t *testing.T) {
	const pod = `apiVersion: v1
kind: Pod
metadata: {name: web, labels: {fingerpost.dev/inject: envoy}}
spec: {podNetwork: Isolated, containers: [{name: app, image: app}]}
`
	_, _, err := injection.Files([]injection.File{{Name: "pod", Data: []byte(pod)}}, injection.Options{})
	if err == nil || !strings.Contains(err.Error(), "the pod's network is isolated") {
		t.Errorf("got %v", err)
	}
}
