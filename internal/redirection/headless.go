package redirection

import "net/netip"

// Headless describes a headless Service that has opted in to load balancing. A call is load-balanced if it arrives at a
// member and its authority names the Service. Any other call to a member goes to the member's pod.
type Headless struct {
	// IsBalanced is false after the Service has opted out, while connections to its former members may be open.
	IsBalanced bool
	Members    []Member
}

// Member is a gRPC port of a pod of a headless Service, in one IP family.
type Member struct {
	Addr netip.AddrPort `json:"address"`
	// Port is the port of the Service.
	Port uint16 `json:"port"`
	// Pod is the UID of the pod.
	Pod string `json:"pod"`
	// Number is the redirect address, once it is known. It stays valid for open connections after the pod is gone.
	Number netip.Addr `json:"number"`
}
