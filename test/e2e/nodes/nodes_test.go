//go:build integration

package nodes_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

// kubernetes#101101: Kubernetes takes 40 s or more to detect a dead node.
func TestNodeWithoutNetworkIsLostUntilItIsBack(t *testing.T) {
	c := startHosts(t, 5, ofThisRelease)
	c.wait("on")
	c.unplug("n2")
	c.wait("on: unreachable: n2", "n2")
	c.plug("n2")
	c.wait("on")

	// The agent of that node hears again what others report, and takes part in it.
	c.unplug("n4")
	c.wait("on: unreachable: n4", "n4")
}

// The kernel of a frozen node still accepts connections, but no process responds.
func TestNodeWhoseProcessesAreStoppedIsLostUntilTheyGoOn(t *testing.T) {
	c := startHosts(t, 5, ofThisRelease)
	c.wait("on")
	resumeKubelet := harness.Pause(t, c.byName["n3"].kubelet.Process.Pid)
	resumeAgent := c.byName["n3"].agent.Pause()
	c.wait("on: unreachable: n3", "n3")
	resumeAgent()
	resumeKubelet()
	c.wait("on")
}

// Killed or hung agents do not make their nodes unreachable. An agent that resumes does not report other nodes as
// silent.
func TestAgentAloneMakesNoNodeLost(t *testing.T) {
	c := startHosts(t, 5, ofThisRelease)
	c.wait("on")
	c.byName["n1"].agent.Kill()
	c.waitNoticed("n1")
	resumeAgent := c.byName["n4"].agent.Pause()
	c.waitNoticed("n4")
	c.wait("on", "n1", "n4")
	resumeAgent()
	c.byName["n5"].agent.Kill()
	c.byName["n4"].agent.WaitLogged(noticed("n5"))
	c.wait("on", "n1", "n5")
	c.checkNoneLost()
}

// During an upgrade a node has two agents. The new one learns the current reports before it takes part.
func TestAgentThatReplacesAnotherKnowsLostNodes(t *testing.T) {
	c := startHosts(t, 5, ofThisRelease)
	c.wait("on")
	c.unplug("n2")
	c.wait("on: unreachable: n2", "n2")
	n1 := c.byName["n1"]
	old := n1.agent
	n1.agent = n1.startAgent(t, testbed.Program).WaitReady()
	c.wait("on: unreachable: n2", "n2")
	old.Stop()
	c.plug("n2")
	c.wait("on")
	c.unplug("n3")
	c.wait("on: unreachable: n3", "n3")
}

// Neither version has a majority of n5's observers, so each must accept the other's heartbeats and reports.
func TestAgentsOfTheLatestReleaseAndOfThisOneAgreeOnALostNode(t *testing.T) {
	latest := harness.Release(t, tools.LatestRelease)
	c := startHosts(t, 5, func(node string) string {
		if node == "n1" || node == "n2" {
			return latest
		}
		return testbed.Program
	})
	c.wait("on")
	c.unplug("n5")
	c.wait("on: unreachable: n5", "n5")
	c.plug("n5")
	c.wait("on")
}

// Both halves of a partitioned cluster recognize that they may be the isolated side.
func TestHalvesOfAClusterDistrustThemselves(t *testing.T) {
	c := startHosts(t, 6, ofThisRelease)
	c.wait("on")
	for _, node := range []string{"n4", "n5", "n6"} {
		c.connect(node, otherSwitchName)
	}
	rig.Eventually(t, testbed.Timeout, func() error {
		for name, h := range c.byName {
			if s := h.agent.Part("nodes"); !strings.Contains(s, "probably partitioned") {
				return fmt.Errorf("the part nodes of the agent of %s is %q", name, s)
			}
		}
		return nil
	})
	for _, node := range []string{"n4", "n5", "n6"} {
		c.connect(node, switchName)
	}
	c.wait("on")
}
