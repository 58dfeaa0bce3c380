//go:build integration

package callers_test

import (
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/xds"
)

func paths(a *testbed.Agent) []agent.PathView {
	var paths []agent.PathView
	if err := json.Unmarshal([]byte(a.Run("diagnostics", "paths", "-o", "json")), &paths); err != nil {
		a.T.Fatal(err)
	}
	return paths
}

// The paths and explain commands and the metrics show the network routes to pods, and the results of connections to
// them.
func TestPathsAndConnectionsAreShown(t *testing.T) {
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	pods := harness.NewCgroup(t)
	s.Network = harness.NewNetwork(t)
	add := func(id, addr string, wired bool) *corev1.Pod {
		p := w.Add(testbed.NewPod(id, addr, 50051))
		if wired {
			network := harness.NewNetwork(t)
			s.Network.Wire(t, "v"+id, network, addr)
			if err := network.Do(func() error {
				link, err := netlink.LinkByName("eth0")
				if err != nil {
					return err
				}
				// The server can respond from any address of the host.
				return netlink.RouteAdd(&netlink.Route{LinkIndex: link.Attrs().Index, Scope: netlink.SCOPE_LINK, Dst: prefix("10.77.9.0/24")})
			}); err != nil {
				t.Fatal(err)
			}
			if id == "good-1-a" {
				testbed.ServeInNetwork(t, network, id, addr+":50051", "shop.Good")
			}
		}
		return p
	}
	s.Network.Claim(t, "10.77.9.1")
	add("good-1-a", "10.77.9.2", true)
	add("deaf-1-a", "10.77.9.3", true)
	add("gone-1-a", "10.77.9.4", false)
	far := add("far-1-a", "10.77.10.2", false)
	far.Spec.NodeName = "n2"
	far.Annotations = map[string]string{"fingerpost.dev/services": "50051=shop.Far"}
	// The first pod serves as the gateway to the other node.
	link, err := s.Network.LinkByName("vgood-1-a")
	if err == nil {
		err = s.Network.RouteAdd(&netlink.Route{LinkIndex: link.Attrs().Index, Dst: prefix("10.77.10.0/24"), Gw: netip.MustParseAddr("10.77.9.2").AsSlice(), Flags: unix.RTNH_F_ONLINK})
	}
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(testbed.Program, s.AgentArgs("--source", w.Write().Source(), "--redirect-cgroup", pods.Dir)...)
	cmd.SysProcAttr = &syscall.SysProcAttr{}
	pods.Hold(cmd.SysProcAttr) // so that the agent observes its own connections
	a := s.StartAgentCommand(t, cmd).WaitReady()
	a.WaitPart("path", "on")
	a.WaitPart("observe", "on")

	// Discovery may have run before observation started. Rediscovery opens a new connection.
	a.Run("diagnostics", "rediscover", "prod/ReplicaSet/good-1")
	rows := map[string]agent.PathView{}
	rig.Eventually(t, testbed.Timeout, func() error {
		clear(rows)
		for _, p := range paths(a) {
			rows[p.Address] = p
		}
		good, deaf := rows["10.77.9.2:50051"], rows["10.77.9.3:50051"]
		if good.Observed == nil || good.Observed.OK == 0 || good.Observed.RTTLastUS == 0 || deaf.Observed == nil || deaf.Observed.Refused == 0 {
			return fmt.Errorf("observed connections to good: %+v, to deaf: %+v", good.Observed, deaf.Observed)
		}
		return nil
	})
	good, deaf, away := rows["10.77.9.2:50051"], rows["10.77.9.3:50051"], rows["10.77.10.2:50051"]
	if good.Pod != "prod/good-1-a" || good.Node != "n1" || good.Class != "local" || good.Wired == nil || !*good.Wired || good.Link != "vgood-1-a" ||
		good.CostUS == nil || *good.CostUS != good.Observed.RTTAverageUS || good.Observed.Refused+good.Observed.TimedOut != 0 {
		t.Errorf("good: %+v, observed %+v", good, good.Observed)
	}
	if deaf.Pod != "prod/deaf-1-a" || deaf.Class != "local" || deaf.Observed.OK != 0 {
		t.Errorf("deaf: %+v, observed %+v", deaf, deaf.Observed)
	}
	if away.Class != "gateway" || away.Via != "10.77.9.2" || away.Wired != nil || away.Node != "n2" || away.Observed != nil || away.CostUS == nil {
		t.Errorf("far: %+v", away)
	}
	if out := a.Run("diagnostics", "paths", "-o", "wide"); !strings.Contains(out, "10.77.9.3:50051") || !strings.Contains(out, " refused") || !strings.Contains(out, "gateway") {
		t.Errorf("paths: %s", out)
	}
	for pod, want := range map[string][]string{
		"good-1-a": {"local by vgood-1-a (veth), RTT about ", "port 50051: ", " ok", "SYN RTT "},
		"deaf-1-a": {" refused"},
		"gone-1-a": {"local, not wired: no route"},
		"far-1-a":  {"gateway 10.77.9.2 by vgood-1-a (veth)"},
	} {
		out := a.Run("explain", "pod", "-o", "wide", "prod/"+pod)
		for _, words := range want {
			if !strings.Contains(out, words) {
				t.Errorf("explain pod %s does not say %q:\n%s", pod, words, out)
			}
		}
	}
	c := ConnectADSFrom(s, t, s.Network, "prod/deaf-1-a")
	c.MustSubscribe(xds.Cluster)
	c.WaitCluster("prod/shop.Far")
	if out := a.Run("explain", "call", "-o", "wide", "--from", "prod/deaf-1-a", "/shop.Far/Do"); !strings.Contains(out, "10.77.10.2:50051: gateway 10.77.9.2 by vgood-1-a (veth), RTT about ") {
		t.Errorf("explain call: %s", out)
	}
	for metric, want := range map[string]string{
		`fingerpost_bpf_available{part="path",reason=""}`:    "1",
		`fingerpost_bpf_available{part="observe",reason=""}`: "1",
		`fingerpost_path_local_pods{wired="true"}`:           "2",
		`fingerpost_path_local_pods{wired="false"}`:          "1",
	} {
		a.WaitMetric(metric, want)
	}
	for _, metric := range []string{`fingerpost_observed_connects_total{outcome="ok"}`, `fingerpost_observed_connects_total{outcome="refused"}`, "fingerpost_observed_syn_rtt_seconds_count", "fingerpost_observed_destinations"} {
		if got := a.Metric(metric); got == "0" {
			t.Errorf("%s is 0", metric)
		}
	}
}

// A component that the kernel does not permit is turned off. The status, the log and a metric show the reason, and
// clients are still served.
func TestPathAndObserveSayWhyTheyAreOff(t *testing.T) {
	const noCgroups = `for m in $(awk '$3 ~ /^cgroup/ { print $2 }' /proc/self/mounts | tac); do umount -l "$m" || exit 1; done; exec "$@"`
	for name, test := range map[string]struct {
		change        func(*exec.Cmd)
		path, observe string
	}{
		"without capabilities": {
			change: func(cmd *exec.Cmd) {
				cmd.SysProcAttr = &unix.SysProcAttr{
					Cloneflags:  unix.CLONE_NEWUSER,
					UidMappings: []syscall.SysProcIDMap{{ContainerID: 0, HostID: 0, Size: 1}},
					GidMappings: []syscall.SysProcIDMap{{ContainerID: 0, HostID: 0, Size: 1}},
				}
			},
			path: "on", observe: "off: BPF is not permitted",
		},
		"without cgroup2": {
			change: func(cmd *exec.Cmd) {
				cmd.Args = append([]string{"sh", "-c", noCgroups, "sh", cmd.Path}, cmd.Args[1:]...)
				cmd.Path = "/bin/sh"
				cmd.Env = append(os.Environ(), rig.PodsCgroupEnv+"=")
				cmd.SysProcAttr = &unix.SysProcAttr{Unshareflags: unix.CLONE_NEWNS}
			},
			path: "on", observe: "off: no cgroup2 file system is mounted",
		},
		"in a pod's own network": {
			change: func(cmd *exec.Cmd) {
				cmd.Env = append(os.Environ(), "POD_NAMESPACE=prod", "POD_NAME=agent-1-a")
			},
			path: "off: the agent's pod is not on the host network and cannot see the node's routes; set hostNetwork: true", observe: "on",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, w := testbed.NewNode(t), testbed.NewManifest(t)
			s.Network = harness.NewNetwork(t)
			s.AddWiredPod(w, "prod", "web-1-a", "10.77.11.2", "shop.Web")
			p := testbed.NewPod("agent-1-a", "10.77.11.3", 9)
			p.Spec.Containers[0].Ports = nil
			w.Add(p)
			args := []string{"--source", w.Write().Source()}
			if test.observe == "on" {
				args = append(args, "--redirect-cgroup", harness.NewCgroup(t).Dir)
			}
			cmd := exec.Command(testbed.Program, s.AgentArgs(args...)...)
			test.change(cmd)
			a := s.StartAgentCommand(t, cmd).WaitReady()
			a.WaitPart("path", test.path)
			a.WaitPart("observe", test.observe)
			c := ConnectADSFrom(s, t, s.Network, "prod/web-1-a")
			c.MustSubscribe(xds.Cluster)
			c.WaitCluster("prod/shop.Web")
			for part, want := range map[string]string{"path": test.path, "observe": test.observe} {
				reason, off := strings.CutPrefix(a.Status().Parts[part], "off: ")
				if !off {
					reason = ""
				}
				value := "1"
				if off {
					value = "0"
					a.WaitLoggedOnce("part=" + part + " state=\"off: ")
				}
				if got := a.Metric(fmt.Sprintf(`fingerpost_bpf_available{part="%s",reason="%s"}`, part, reason)); got != value {
					t.Errorf("%s: %s, want %s", part, got, want)
				}
			}
			out := a.Run("explain", "pod", "-o", "wide", "prod/web-1-a")
			if off := strings.HasPrefix(test.path, "off: "); off != strings.Contains(out, "the path component is off: ") || off == strings.Contains(out, "local by vweb-1-a") {
				t.Errorf("explain pod: %s", out)
			}
			if len(paths(a)) == 0 {
				t.Error("there are no paths")
			}
		})
	}
}

func prefix(s string) *net.IPNet {
	p := netip.MustParsePrefix(s)
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}
