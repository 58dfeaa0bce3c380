package resources

import (
	"net/netip"
	"strings"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
)

// TCPClusterPattern is a regular expression for the names that the clusters of [ParseTCPCluster] have in statistics.
// The name of a cluster for raw tunnels continues with "/raw".
const TCPClusterPattern = `(` + clustername.TunnelPrefix + `|` + clustername.PassthroughPrefix + `)127_[0-9_]+`

// ParseTCPCluster returns the redirect address in the name of a cluster for tunneled or passed-through connections. It
// also accepts the name as it appears in statistics. ok is false for any other cluster.
func ParseTCPCluster(name string) (number netip.Addr, isTunnel, ok bool) {
	ref := clustername.Parse(strings.ReplaceAll(name, "_", "."))
	if !ref.IsTCP() {
		return netip.Addr{}, false, false
	}
	return ref.Number, ref.IsTunnel(), true
}
