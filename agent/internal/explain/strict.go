//go:build linux

package explain

import (
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/nodecache"
)

// explainPlaintext returns why a plaintext call to a pod's port fails, or the zero result if nothing blocks it. r may
// be nil. The pod's label is not enough, because its node must also enforce strict mode.
func (c *call) explainPlaintext(r *kube.Record, port uint16) result {
	if r == nil || !r.RefusesPlaintext(port) {
		return result{}
	}
	passes := func(why phrase) result {
		c.addOnce(aboutTLS, phrasef("pod %s is in strict mode, but plaintext is NOT blocked: %s", r, why)).as(warning)
		return result{}
	}
	cause := phrasef("pod %s is in strict mode and rejects plaintext on port %d", r, port)
	viaKubeProxy := c.isDirect && c.service != (nodecache.Name{})
	switch {
	case r.HostNetwork:
		return passes("the pod uses the host network")
	case c.caller != nil && c.caller.HostNetwork && c.caller.Node == r.Node && !viaKubeProxy:
		return passes("the caller uses the host network of the same node")
	case r.Node != c.Node:
		cause += phrasef(", if node %s enforces strict mode (see fingerpost tls status)", plain(r.Node))
	default:
		if err := c.Strict.Enforces(&r.Pod); err != nil {
			return passes(relayed(err.Error()))
		}
	}
	return result{codeUnavailable, "", problem{
		cause,
		do("%s, or add the port to the called pod's annotation "+annotations.PlaintextPorts, c.adviseOnPlaintext(r, port)),
	}}
}
