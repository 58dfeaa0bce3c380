package explain

import (
	"maps"
	"slices"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/xds/ads"
)

// Proxy is a connected xDS client: one row of the /proxies response.
type Proxy struct {
	ads.Client
	Calls SidecarCalls `json:"calls"`
	// TLS is the mTLS mode: permissive, strict or uncertified. It is empty if mTLS is off.
	TLS string `json:"tls,omitempty"`
	// Outdated lists what is older in this sidecar than in newly injected ones. Restart is the command that restarts
	// its pod, if there is one.
	Outdated []string `json:"outdated,omitempty"`
	Restart  string   `json:"restart,omitempty"`
	// Unmarked lists up to 32 ports that the pod has connected to, and that may serve gRPC without being marked.
	// UnmarkedUnknown is the reason if connections that bypass the sidecar cannot be listed.
	Unmarked        []UnmarkedPort `json:"unmarked_ports,omitempty"`
	UnmarkedUnknown string         `json:"unmarked_ports_unknown,omitempty"`
	// Detected lists the unmarked ports that are load-balanced because the pod's workload has spoken HTTP/2 to them.
	Detected []DetectedPort `json:"detected_ports,omitempty"`
	// Bypassing lists up to 32 proxied destinations to which the pod has direct connections.
	Bypassing []Bypassing `json:"bypassing,omitempty"`
	// Fallbacks is what the pod sent to ClusterIPs while it had no agent.
	Fallbacks callstats.Fallbacks `json:"fallbacks,omitzero"`
	// Problems are those of the client's pod, without their subjects.
	Problems []diagnosis.Problem `json:"problems,omitempty"`
}

// Diagnose returns [Proxy.Problems], or derives them from the other fields if it is empty.
func (p *Proxy) Diagnose() []diagnosis.Problem {
	if len(p.Problems) > 0 {
		return p.Problems
	}
	var all []diagnosis.Problem
	for _, name := range slices.Sorted(maps.Keys(p.Types)) {
		if nack := p.Types[name].Nack; nack != nil {
			all = append(all, diagnosis.ConfigRejected.Raise("rejected %s", name).Quoting(nack.Error))
		}
	}
	if p.State != "" {
		all = append(all, diagnosis.ClientSlow.Raise("the client is slow: %s", p.State))
	}
	for _, text := range p.Warnings {
		all = append(all, diagnosis.ClientLimited.Raise("limited configuration").Quoting(text))
	}
	for _, b := range p.Bypassing {
		all = append(all, b.problem())
	}
	return all
}

// SidecarCalls reports whether a sidecar handles its pod's calls.
type SidecarCalls struct {
	// State is one of the constants below.
	State string `json:"state"`
	// Reason is the evidence for the state or, for [CallsNone], why there are no calls.
	Reason string `json:"reason"`
	// Connections counts the connections that were redirected to the sidecar; null if the kernel
	// does not count them.
	Connections *uint64 `json:"connections"`
}

// The states of [SidecarCalls].
const (
	CallsRedirected = "redirected" // the application's connections are redirected to the sidecar
	CallsDialed     = "dialled"    // an application calls the sidecar's own address
	CallsNone       = "none"       // no calls so far
	CallsUnknown    = "unknown"    // the agent cannot tell
	CallsDirect     = "direct"     // a proxyless client, which calls pods directly
)
