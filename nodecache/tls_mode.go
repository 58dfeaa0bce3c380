package nodecache

import "slices"

// TLSMode says whether the calls of a pod use mutual TLS.
type TLSMode uint8

const (
	// TLSDisabled pods have no sidecar with TLS. It is the zero value.
	TLSDisabled TLSMode = iota
	// TLSPermissive pods use TLS with pods that have it, and plaintext with others.
	TLSPermissive
	// TLSStrict pods make and accept no call in plaintext.
	TLSStrict
)

// String is disabled, permissive or strict.
func (m TLSMode) String() string {
	return [...]string{TLSDisabled: "disabled", TLSPermissive: "permissive", TLSStrict: "strict"}[m]
}

// RefusesPlaintext reports whether other pods reach the port by TLS alone.
func (p *Pod) RefusesPlaintext(port uint16) bool {
	return p.TLS == TLSStrict && !slices.Contains(p.PlaintextPorts, port)
}
