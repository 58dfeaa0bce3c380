//go:build integration

package guides_test

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

func TestCallsUnderDefaultDeny(t *testing.T) {
	n := newNode(t, "network-policies")
	n.apply(n.manifests("NetworkPolicy")...)
	list, err := n.API.Client.NetworkingV1().NetworkPolicies(n.API.NS).List(t.Context(), metav1.ListOptions{})
	must(t, err)
	t.Cleanup(func() { n.filter(nil) })
	// The policies select both servers, each of which has its own Service.
	plain := n.pod("plain-1-a", mtls.Disabled, map[string]string{"app": "cart", "tls": "off"})
	cart := n.pod("cart-1-a", mtls.Strict, map[string]string{"app": "cart", "tls": "on"})
	web := n.pod("web-1-a", mtls.Strict, app("web"))
	restricted := n.pod("restricted-1-a", mtls.Permissive, app("web"))
	stranger := n.pod("ads-1-a", mtls.Strict, app("ads"))

	t.Log("sidecars start, and servers are discovered, with only the default policy")
	n.enforce(slices.DeleteFunc(slices.Clone(list.Items), func(p networkingv1.NetworkPolicy) bool { return p.Name != "default-deny" }), "", reject)
	plain.Serve(cartService)
	cart.StartSidecar().Serve(cartService)
	web.StartSidecar()
	stranger.StartSidecar()
	address := n.setService("cart", grpcPort, map[string]string{"tls": "on"})
	plainAddress := n.setService("plain", grpcPort, map[string]string{"tls": "off"})
	n.Agent.WaitProviderIn(n.API.NS, cartService, "cart-1-a, 1 conflicting")
	restricted.Bootstrap.AgentAddress = n.Address
	if conn, err := restricted.Network.Dial(t.Context(), "tcp", fmt.Sprint(n.Address, ":", protocol.AgentPort)); err == nil {
		conn.Close()
		t.Error("a pod reached the agent's port without a rule")
	}

	t.Log("mTLS needs its port in both directions")
	for _, direction := range []string{egress, ingress} {
		n.enforce(list.Items, direction, reject)
		n.waitRejected(func() {
			if _, err := testbed.Call(t, web.Dial(address), cartService); err == nil {
				t.Fatalf("a call succeeded without %s to port %d", direction, mtls.Port)
			}
		})
	}

	t.Log("all policies")
	n.enforce(list.Items, "", reject)
	n.waitCode(web, address, codes.OK)
	restricted.StartSidecar()
	n.waitCode(restricted, address, codes.OK)
	n.waitCode(restricted, plainAddress, codes.OK)
	n.waitCode(stranger, address, codes.Unavailable)
}

// The iptables chains for the two directions.
const egress, ingress = "egress", "ingress"

// The iptables targets for denied connections.
const drop, reject = "DROP", "REJECT --reject-with tcp-reset"

// enforce imitates a CNI plugin for the node's pods and for TCP. It leaves out the mTLS port in the direction except.
func (n *node) enforce(policies []networkingv1.NetworkPolicy, except, target string) {
	selected := func(s *metav1.LabelSelector) (ips []string) {
		selector, err := metav1.LabelSelectorAsSelector(s) // nil selects nothing, such as the pods of kube-system
		must(n.t, err)
		for _, p := range n.pods {
			if selector.Matches(labels.Set(p.Pod.Labels)) {
				ips = append(ips, p.IP)
			}
		}
		return ips
	}
	var allowed, denied []string
	ends := map[string][2]string{egress: {"-s", "-d"}, ingress: {"-d", "-s"}} // the pod's and the peer's
	allow := func(chain, ip string, peers []networkingv1.NetworkPolicyPeer, ports []networkingv1.NetworkPolicyPort) {
		var addresses []string
		if len(peers) == 0 {
			addresses = []string{"0.0.0.0/0"}
		}
		for _, peer := range peers {
			addresses = append(addresses, selected(peer.PodSelector)...)
		}
		for _, address := range addresses {
			for _, p := range ports {
				if *p.Protocol == "TCP" && (chain != except || p.Port.IntVal != mtls.Port) {
					allowed = append(allowed, fmt.Sprintf("-A %s %s %s %s %s -p tcp --dport %d -j RETURN", chain, ends[chain][0], ip, ends[chain][1], address, p.Port.IntVal))
				}
			}
		}
	}
	for _, p := range policies {
		for _, ip := range selected(&p.Spec.PodSelector) {
			for _, rule := range p.Spec.Egress {
				allow(egress, ip, rule.To, rule.Ports)
			}
			for _, rule := range p.Spec.Ingress {
				allow(ingress, ip, rule.From, rule.Ports)
			}
			for _, direction := range p.Spec.PolicyTypes {
				chain := strings.ToLower(string(direction))
				denied = append(denied, fmt.Sprintf("-A %s %s %s -p tcp -j %s", chain, ends[chain][0], ip, target))
			}
		}
	}
	// Connections from the node are always allowed.
	n.filter(slices.Concat([]string{
		":egress - [0:0]", ":ingress - [0:0]",
		"-A INPUT -p tcp --syn -j egress", "-A FORWARD -p tcp --syn -j egress", "-A FORWARD -p tcp --syn -j ingress",
	}, allowed, denied))
}

// filter replaces the filter table of the node's network namespace.
func (n *node) filter(rules []string) {
	n.t.Helper()
	testbed.RequireOwnNetwork(n.t)
	cmd := exec.Command(harness.Program(n.t, "iptables-restore"), "-w")
	cmd.Stdin = strings.NewReader(strings.Join(slices.Concat([]string{"*filter"}, rules, []string{"COMMIT\n"}), "\n"))
	if out, err := cmd.CombinedOutput(); err != nil {
		n.t.Fatalf("iptables-restore: %v\n%s", err, out)
	}
}

// waitRejected repeats a call until the current rules have rejected a connection between pods.
func (n *node) waitRejected(call func()) {
	n.t.Helper()
	rig.Eventually(n.t, testbed.Timeout, func() error {
		call()
		out, err := exec.Command(harness.Program(n.t, "iptables-save"), "-c", "-t", "filter").Output()
		for line := range strings.Lines(string(out)) {
			if strings.Contains(line, "REJECT") && !strings.HasPrefix(line, "[0:") {
				return nil
			}
		}
		return fmt.Errorf("no connection was rejected: %v\n%s", err, out)
	})
}
