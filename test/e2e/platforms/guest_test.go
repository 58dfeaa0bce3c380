//go:build integration && guest

package platforms_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// The tests of this file run only in the guests of make test-kernels: not every host has ipvlan, and loading an
// SELinux policy affects the whole machine.

func init() {
	layouts = append(layouts, layout{
		name: "ipvlan", driver: harness.Systemd, method: "cgroup",
		prepare: func(n *node) { n.addUplink("uplink", "10.77.6.254/24") },
		connect: func(n *node, _ string, pod *harness.Network, addr string) {
			uplink, err := n.Network.LinkByName("uplink")
			n.must(err)
			n.must(n.Network.LinkAdd(&netlink.IPVlan{
				LinkAttrs: netlink.LinkAttrs{Name: "eth0", ParentIndex: uplink.Attrs().Index, Namespace: pod.Descriptor()},
				Mode:      netlink.IPVLAN_MODE_L2,
			}))
			n.ip(pod, "address add %s/24 dev eth0", addr)
			n.ip(pod, "link set eth0 up")
		},
	})
}

// enforceSELinux loads testdata/categories.cil, and enforces it until the test ends.
func enforceSELinux(t *testing.T) {
	const fs = "/sys/fs/selinux"
	compiled := filepath.Join(t.TempDir(), "policy")
	if out, err := exec.Command("secilc", "-o", compiled, "-f", os.DevNull, "testdata/categories.cil").CombinedOutput(); err != nil {
		t.Fatalf("secilc: %v\n%s", err, out)
	}
	policy, err := os.ReadFile(compiled)
	if err == nil {
		err = unix.Mount("selinuxfs", fs, "selinuxfs", 0, "")
	}
	if err == nil {
		err = os.WriteFile(fs+"/load", policy, 0)
	}
	if err == nil {
		err = os.WriteFile(fs+"/enforce", []byte("1"), 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.WriteFile(fs+"/enforce", []byte("0"), 0); err != nil {
			t.Error(err)
		}
	})
}

// labeled returns the command that runs the agent with an SELinux type and categories, as a container runtime does.
func labeled(t *testing.T, kind, categories string) []string {
	context := "system_u:system_r:" + kind + ":s0:" + categories
	agent := exec.Command(testbed.Program)
	harness.RestrictToAgent(t, agent)
	return append([]string{"sh", "-c", `printf %s "$0" >/proc/self/attr/exec && exec "$@"`, context}, agent.Args...)
}

func TestUpgradesUnderSELinuxKeepRedirection(t *testing.T) {
	enforceSELinux(t)
	n := newNode(t, routePerPod)
	a := n.startHealthy(labeled(t, "container_t", "c0,c1")...)
	calls := n.callOnOpenConnection()
	defer calls.stop()

	// With the chart's default, each agent is an ordinary container with its own SELinux categories.
	a = n.checkReplacesPins(calls, a, labeled(t, "container_t", "c2,c3")...)

	// With platform=eks it has the type spc_t, and continues with the pinned maps.
	checkListeners := n.watchListeners()
	calls.andOnNewConnections()
	for _, categories := range []string{"c0,c2", "c1,c3"} {
		a = calls.replace(a, labeled(t, "spc_t", categories)...)
		n.waitHealthy(a)
		if strings.Contains(a.Log.String(), "failed to open the previous agent's eBPF maps") {
			t.Error("an agent of the type spc_t replaced the maps")
		}
	}
	checkListeners()
}
