package explain

import (
	"github.com/fingerpost/fingerpost/xds/ads"
)

// Proxy is one row of the answer to /proxies: a connected client.
type Proxy struct {
	ads.Client
	Calls SidecarCalls `json:"calls"`
	// TLS is permissive, strict or uncertified; empty for a client without TLS.
	TLS string `json:"tls,omitempty"`
	// Outdated says what of the sidecar is older than new pods get. Restart is the command that replaces its pod,
	// empty if there is none.
	Outdated []string `json:"outdated,omitempty"`
	Restart  string   `json:"restart,omitempty"`
}

// SidecarCalls says whether a sidecar gets calls of its pod's applications.
type SidecarCalls struct {
	// State is one of the constants below.
	State string `json:"state"`
	// Reason says how the state is known; for [CallsNone], why there are no calls.
	Reason string `json:"reason"`
	// Connections counts the connections that were redirected to the sidecar; null if the kernel
	// does not count them.
	Connections *uint64 `json:"connections"`
}

// The states of [SidecarCalls].
const (
	CallsRedirected = "redirected" // connections of the applications are redirected to it
	CallsDialled    = "dialled"    // an application calls the sidecar's own address
	CallsNone       = "none"       // there was no call
	CallsUnknown    = "unknown"    // calls would leave no trace
	CallsDirect     = "direct"     // the client is a proxyless one, which calls pods itself
)
