//go:build integration

package preflight_test

import (
	"testing"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/test/harness"
)

func TestKubeletsThatSkipRestartsAreNamed(t *testing.T) {
	s := harness.SharedAPIServer(t)
	for node, version := range map[string]string{
		"older": "v1.34.3", "first": "v1.35.0", "last": "v1.35.3-eks-1a2b3c", "fixed": "v1.35.4+k3s1", "newer": "v1.36.0",
	} {
		create(t, s, `{apiVersion: v1, kind: Node, metadata: {name: %s}, status: {nodeInfo: {kubeletVersion: %s}}}`, node, version)
	}
	checkFinding(t, check(t, s.Config, "fingerpost"), "kubelet", preflight.Note, "2 nodes (first, last)")
}
