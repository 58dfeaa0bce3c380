package peering

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/agent/kube"
)

func TestMemberHasTheKeysOfAllAgentsOfANodeAndTheFirstAddress(t *testing.T) {
	pod := func(address, keyByte string) kube.AgentPod {
		p := kube.AgentPod{Node: "n1", At: netip.MustParseAddrPort(address)}
		if keyByte != "" {
			p.Key = fingerprintPrefix + strings.Repeat(keyByte, 32)
		}
		return p
	}
	current, leaving, certified := pod("10.0.0.1:9642", "aa"), pod("10.0.0.2:9642", "bb"), pod("10.0.0.3:9642", "")
	for _, tc := range []struct {
		name    string
		pods    []kube.AgentPod
		keys    int
		address netip.AddrPort
	}{
		{"one agent", []kube.AgentPod{current}, 1, current.At},
		{"rollout", []kube.AgentPod{current, leaving}, 2, current.At},
		{"rollout to certificates", []kube.AgentPod{certified, leaving}, 1, leaving.At},
		{"only an agent with certificates", []kube.AgentPod{certified}, 0, netip.AddrPort{}},
		{"no agent", nil, 0, netip.AddrPort{}},
	} {
		m, ok := new(Peering).member(tc.pods)
		if ok != (tc.keys > 0) || len(m.Keys) != tc.keys || m.Address != tc.address {
			t.Errorf("%s: got %+v, %t", tc.name, m, ok)
		}
	}
}
