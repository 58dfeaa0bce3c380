//go:build integration

package differential_test

import (
	"fmt"
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/test/harness"
)

// kubeProxyPort is a second port of each server. Only the NAT rules use it, which shows how a call arrived.
const kubeProxyPort = targetPort + 1

// syncKubeProxy writes NAT rules like kube-proxy's into the node's network namespace. Each new connection to a
// ClusterIP goes to a random ready pod of the same IP family, and stays there. Without a ready pod the node refuses
// the connection, because nothing listens on a ClusterIP. It also drops new connections to the silent pods.
func syncKubeProxy(t *testing.T, node *harness.Network, services []*service) {
	t.Helper()
	for program, is6 := range map[string]bool{"iptables-restore": false, "ip6tables-restore": true} {
		var rules, drops strings.Builder
		// The kernel tracks open connections only while some rule needs that.
		rules.WriteString("*nat\n-A PREROUTING -m conntrack --ctstate INVALID -j RETURN\n")
		for _, s := range services {
			for i, ip := range s.clusterIPs() {
				if ip.Is6() != is6 {
					continue
				}
				for _, p := range s.silent {
					fmt.Fprintf(&drops, "-A INPUT -d %s -p tcp --syn -j DROP\n", p.addrs[i])
				}
				backends := s.backends()
				for n, p := range backends {
					fmt.Fprintf(&rules, "-A PREROUTING -d %s -p tcp --dport %d", ip, servicePort)
					fmt.Fprintf(&rules, " -m statistic --mode random --probability %f", 1/float64(len(backends)-n))
					fmt.Fprintf(&rules, " -j DNAT --to-destination %s\n", netip.AddrPortFrom(p.addrs[i], kubeProxyPort))
				}
			}
		}
		var out strings.Builder
		cmd := exec.Command(harness.Program(t, program), "--wait")
		cmd.Stdin, cmd.Stderr = strings.NewReader(rules.String()+"COMMIT\n*filter\n"+drops.String()+"COMMIT\n"), &out
		if err := node.Do(cmd.Run); err != nil {
			t.Fatalf("%s: %v\n%s", program, err, &out)
		}
	}
}
