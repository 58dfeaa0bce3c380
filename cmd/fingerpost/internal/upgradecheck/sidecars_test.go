package upgradecheck

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
	"github.com/fingerpost/fingerpost/internal/dataplane/wellknown"
)

func TestOnlyInjectedSidecarsBelowTheOldestVersionAreUnsupported(t *testing.T) {
	const sidecar = wellknown.SidecarContainer
	withVersion := func(version int) []string {
		return []string{"--config-yaml", fmt.Sprintf(`{"node":{"metadata":{"fingerpost.dev/shape":"%d"}}}`, version)}
	}
	for _, test := range []struct {
		name, container string
		args            []string
		want            bool
	}{
		{"below the oldest", sidecar, withVersion(bootstrapversion.Oldest - 1), true},
		{"no version", sidecar, []string{"--config-yaml", `{"node":{"id":"a/b"}}`}, true},
		{"oldest", sidecar, withVersion(bootstrapversion.Oldest), false},
		{"latest", sidecar, withVersion(bootstrapversion.Latest), false},
		{"two digits", sidecar, withVersion(10), false},
		{"another container", "envoy", withVersion(2), false},
		{"own file", sidecar, []string{"--config-path", "/etc/envoy.yaml"}, false},
		{"own YAML", sidecar, []string{"--config-yaml", `node: {metadata: {fingerpost.dev/shape: "6"}}`}, false},
		{"no arguments", sidecar, nil, false},
	} {
		spec := corev1.PodSpec{InitContainers: []corev1.Container{{Name: "setup"}, {Name: test.container, Args: test.args}}}
		if got := hasUnsupportedSidecar(&spec); got != test.want {
			t.Errorf("%s: got %v, want %v", test.name, got, test.want)
		}
	}
}
