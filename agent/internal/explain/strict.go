//go:build linux

package explain

import (
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// explainPlaintext returns why a plaintext call to a pod's port fails, or the zero result if nothing blocks it. r may
// be nil. The pod's label is not enough, because its node must also enforce strict mode.
func (c *call) explainPlaintext(r *kube.Record, port uint16) result {
	if r == nil || !r.RefusesPlaintext(port) {
		return result{}
	}
	mode := phrase("is in strict mode")
	if r.TLS == nodecache.TLSProtected {
		mode = "has an enforced AuthorizationPolicy"
	}
	passes := func(why phrase) result {
		c.addOnce(aboutTLS, phrasef("pod %s %s, but plaintext is NOT blocked: %s", r, mode, why)).as(warning)
		return result{}
	}
	cause := phrasef("pod %s %s and rejects plaintext on port %d", r, mode, port)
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

// fallsBackToPlaintext reports whether the ClusterIP fallback serves the call, because the mTLS port of every endpoint
// is unreachable. Only the caller's metrics show that the fallback exists and works.
func (c *call) fallsBackToPlaintext(to *target, endpoints []resources.EndpointView) bool {
	if c.Reports == nil || c.caller == nil || c.isDirect || c.tls != resources.PermissiveCaller {
		return false
	}
	for i := range endpoints {
		ep := &endpoints[i]
		address, err := netip.ParseAddrPort(ep.Address)
		r := c.podOfEndpoint(ep)
		if err != nil || r == nil || ep.NodeLost || r.RefusesPlaintext(address.Port()) {
			return false
		}
		if cause, _ := c.explainFailedConnections(netip.AddrPortFrom(address.Addr(), mtls.Port), r); cause == "" {
			return false
		}
	}
	report := c.reportedRows()
	method, _ := c.sumReported(report)
	return slices.ContainsFunc(report.Rows, func(r callstats.Row) bool {
		return r.PlaintextFallbacks > 0 && r.Service == to.service && r.Method == method && c.isFromCaller(&r)
	})
}
