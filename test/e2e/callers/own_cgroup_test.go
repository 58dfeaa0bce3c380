//go:build integration

package callers_test

import (
	"testing"

	"github.com/cilium/ebpf"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// An agent that searched for the pods' cgroup would find that of any test with a redirecting node.
func TestAgentOfTheFixtureLeavesOtherNodesAlone(t *testing.T) {
	other := testbed.NewRedirectNode(t)
	a := testbed.NewNode(t).StartAgent(t, "--source", testbed.NewManifest(t).Write().Source()).WaitReady()
	a.WaitPart("observe", "on")
	if programs := rig.AttachedPrograms(t, other.PodsCgroup, ebpf.AttachCGroupSockOps); len(programs) > 0 {
		t.Errorf("the agent has attached %d programs to the pods of another node", len(programs))
	}
}
