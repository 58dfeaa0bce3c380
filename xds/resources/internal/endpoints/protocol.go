package endpoints

import (
	"slices"

	"github.com/fingerpost/fingerpost/nodecache"
)

// protocol is the protocol that a port is known to speak.
type protocol uint8

const (
	unknownProtocol protocol = iota
	// likelyGRPC is too uncertain for sidecars that treat every connection as HTTP.
	likelyGRPC
	plaintextGRPC
	tlsProtocol
	otherProtocol
)

// protocolOf returns the protocol of a pod's port. The discovery result takes precedence: a port counts as gRPC even if
// reflection is missing, denied or empty. Before the first result, it is enough that the port is marked as gRPC. If the
// pod cannot be queried, the marking must also rule out TLS, because a caller's TLS handshake would fail at the
// sidecar.
func protocolOf(o *nodecache.Owner, pod nodecache.PodView, port uint16) protocol {
	if slices.ContainsFunc(pod.Declared, func(d nodecache.Declared) bool { return d.Port == port }) {
		return plaintextGRPC
	}
	if o != nil && o.Info != nil {
		for _, info := range o.Info.For(pod.Pod) {
			switch {
			case info.Port != port:
			case info.State == nodecache.PortTLS:
				return tlsProtocol
			case info.State == nodecache.PortNotGRPC:
				return otherProtocol
			default:
				return plaintextGRPC
			}
		}
	}
	if pod.IsPlaintext(port) || slices.Contains(pod.DialPorts(), port) {
		return plaintextGRPC
	}
	return unknownProtocol
}
