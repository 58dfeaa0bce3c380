//go:build integration

package platforms_test

import (
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// layout is how a CNI plugin connects pods to their node.
type layout struct {
	name    string
	driver  harness.CgroupDriver
	method  string      // how the agent identifies a sidecar
	prepare func(*node) // may be nil
	connect func(n *node, link string, pod *harness.Network, addr string)
}

const gateway = "169.254.1.1"

// Like Calico, kindnet and the Amazon VPC CNI.
var routePerPod = layout{
	name: "a host route per pod", driver: harness.Systemd, method: "netns",
	connect: func(n *node, link string, pod *harness.Network, addr string) {
		n.Network.Wire(n.T, link, pod, addr)
		pod.Default(n.T, gateway)
	},
}

// Like Cilium's default: the host routes all pod addresses to one link, and eBPF forwards between the pods' links.
// Per-link routing rules simulate that program.
var noRoutePerPod = layout{
	name: "no route per pod", driver: harness.Systemd, method: "cgroup",
	prepare: func(n *node) {
		n.addUplink("cilium_host", "10.77.6.254/32")
		n.ip(n.Network, "route add 10.77.6.0/24 via 10.77.6.254 dev cilium_host")
	},
	connect: connectByOtherTable,
}

var layouts = []layout{
	routePerPod,
	noRoutePerPod,
	{
		// Like flannel.
		name: "a bridge", driver: harness.Cgroupfs, method: "netns",
		prepare: func(n *node) { n.Network.Bridge(n.T, "cni0", "10.77.6.254/24") },
		connect: func(n *node, link string, pod *harness.Network, addr string) {
			n.Network.Plug(n.T, "cni0", link, pod, addr)
			n.ip(pod, "route add 10.77.6.0/24 dev eth0")
		},
	},
	{
		// Like security groups for pods on AWS: the host's own route to a pod uses the node's uplink.
		name: "a separate routing table", driver: harness.Cgroupfs, method: "cgroup",
		prepare: func(n *node) { n.addUplink("eth0", "10.77.6.254/24") },
		connect: connectByOtherTable,
	},
}

// addUplink adds a link that leads to no pod.
func (n *node) addUplink(name, prefix string) {
	n.ip(n.Network, "link add %s up type veth peer name outside", name)
	n.ip(n.Network, "link set outside up")
	n.ip(n.Network, "address add %s dev %s", prefix, name)
}

// connectByOtherTable puts the route to the pod in a table that only packets from pods use.
func connectByOtherTable(n *node, link string, pod *harness.Network, addr string) {
	n.Network.Wire(n.T, link, pod)
	n.ip(pod, "address add %s/32 dev eth0", addr)
	pod.Default(n.T, gateway)
	n.ip(n.Network, "route add %s dev %s table 100", addr, link)
	n.ip(n.Network, "rule add iif %s table 100", link)
}

func TestLoadBalancingAndStrictMode(t *testing.T) {
	for _, l := range layouts {
		t.Run(l.name, func(t *testing.T) {
			n := newNode(t, l)
			// This shows that the plaintext call below fails because of strict mode, not the layout.
			testbed.WaitAnsweredBy(t, n.stranger.Dial(vaultAddr, "vault"), "shop.Vault", "vault-1-a")
			a := n.startAgent(testbed.Program)
			for _, c := range []*testbed.Caller{n.client, n.vault} {
				c.StartSidecar()
				pod := "prod/" + c.ID
				if p, err := a.IdentityOf(pod); err != nil || p.Identity.Pod != pod || p.Identity.Method != l.method {
					t.Errorf("%s is identified as %+v (%v), want the method %s", pod, p.Identity, err, l.method)
				}
			}
			n.waitHealthy(a)
		})
	}
}

// After a reboot, the kubelet starts sidecars and the agent at the same time.
func TestSidecarThatStartedBeforeTheAgentIsRedirected(t *testing.T) {
	n := newNode(t, noRoutePerPod)
	n.client.LaunchSidecar()
	a := n.startAgent(testbed.Program)
	n.client.Envoy.WaitReady(t, testbed.Timeout)
	n.waitHealthy(a)
}

func TestRoutesIdentifySidecarsIfTheCgroupProgramIsRejected(t *testing.T) {
	n := newNode(t, routePerPod)
	a := n.startAgent(testbed.ProgramWithInvalidBPF(t, "identity"))
	n.client.StartSidecar()
	n.waitHealthy(a)
}

func TestUnidentifiedSidecarFailsTheChecks(t *testing.T) {
	n := newNode(t, noRoutePerPod)
	a := n.startAgent(testbed.ProgramWithInvalidBPF(t, "identity"))
	a.Run("status", "--check") // no sidecar depends on the program yet
	// Use no pod's cgroup, because the test's agent sees all processes and would identify the sidecar by its pidfd.
	n.client.Cgroup = n.PodsCgroup
	n.client.LaunchSidecar() // the agent rejects it, so it gets no listeners
	a.WaitChecksFail("caller identity", "sidecars are not identified", testbed.Rejection, "agent-connection: tls")
	if got := a.Metric(`fingerpost_feature_failed{feature="identity"}`); got != "1" {
		t.Errorf("the metric is %s, want 1", got)
	}
	if out := a.Run("status", "-o", "wide", "--ready"); !strings.Contains(out, "failure[identity-failed]") {
		t.Errorf("status does not show the failure:\n%s", out)
	}
}

func TestRejectedStrictProgramsFailTheChecksOnceThereIsAStrictPod(t *testing.T) {
	n := newNode(t, routePerPod)
	vault := n.Pods[len(n.Pods)-1]
	n.Remove(vault)
	n.Write()
	a := n.startAgent(testbed.ProgramWithInvalidBPF(t, "strict"))
	a.WaitPart("strict", "off: the eBPF verifier")
	a.Run("status", "--check")
	n.Add(vault)
	n.Write()
	a.WaitChecksFail("strict mode", testbed.Rejection)
}
