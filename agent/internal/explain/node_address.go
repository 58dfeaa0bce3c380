//go:build linux

package explain

import (
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/agent/internal/mtls/tlsstatus"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/nodecache"
)

// dialedNode returns the node whose address the application dials, or "". Agents do not watch Nodes, but each node has
// host-network pods.
func (c *call) dialedNode() string {
	to, err := netip.ParseAddrPort(c.dialed)
	if err != nil {
		return ""
	}
	for _, r := range c.Store.AllAt(to.Addr()) {
		if r.HostNetwork {
			return r.Node
		}
	}
	if c.caller != nil {
		if pod := c.pod(c.caller); pod != nil && slices.Contains(tlsstatus.HostAddrs(pod), to.Addr()) {
			return c.caller.Node
		}
	}
	return ""
}

// explainNodeAddress predicts the result of a call to an address of [call.dialedNode].
func (c *call) explainNodeAddress() result {
	to, node := netip.MustParseAddrPort(c.dialed), c.dialedNode()
	r, port := c.findHostPort(node, to.Port())
	if r == nil {
		return result{codeOK, "", problem{
			phrasef("sent in plaintext to %s, an address of node %s; the agent cannot tell what listens there", to, plain(node)),
			doNothing.unless("it is a host port or NodePort of a strict pod", "run fingerpost tls status --check"),
		}}
	}
	cause := phrasef("%s is a host port of pod %s, whose connections cannot use mTLS", to, r)
	fix := phrasef("call a Service instead, or add port %d to the called pod's annotation "+annotations.PlaintextPorts, port)
	if rejected := c.explainPlaintext(r, port); rejected.cause != "" {
		return result{codeUnavailable, "", problem{cause + ": " + rejected.cause, do("%s", fix)}}
	}
	if slices.Contains(r.PlaintextPorts, port) {
		return result{codeOK, "", problem{cause, doNothing}}
	}
	return result{codeOK, "", problem{cause, doNothing.unless("the pod will become strict", fix)}}
}

// findHostPort returns the mTLS pod that publishes a port on a node, and the pod's own port. The store has no host
// ports and a query has few reads, so it starts with the pods that have a container port of that number.
func (c *call) findHostPort(node string, hostPort uint16) (*kube.Record, uint16) {
	pods := slices.DeleteFunc(c.Store.OnNode(node), func(r *kube.Record) bool {
		return r.TLS == nodecache.TLSDisabled || c.Store.At(r.Addr) != r
	})
	for _, hasSameNumber := range []bool{true, false} {
		for _, r := range pods {
			if slices.Contains(r.Ports, hostPort) != hasSameNumber || c.pod(r) == nil {
				continue
			}
			for _, p := range tlsstatus.HostPorts(c.pod(r)) {
				if p.Host == hostPort {
					return r, p.Container
				}
			}
		}
	}
	return nil, 0
}
