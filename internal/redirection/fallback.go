package redirection

import "time"

// A sidecar holds a lease from its agent. Without the lease, a sidecar without mTLS sends the calls for which it has no
// cluster to their original destination, instead of requesting the cluster.
const (
	// LeaseResource is the name of the RTDS resource that is the lease.
	LeaseResource = "fingerpost-lease"
	// RuntimeFallback is the runtime key that enables the fallback. The bootstrap sets it to 100, and the lease to 0.
	RuntimeFallback = "fingerpost.fallback"

	// LeaseInterval is the time between renewals.
	LeaseInterval = 750 * time.Millisecond
	// LeaseTTL is how long first calls still wait for an agent that has crashed or hangs.
	LeaseTTL = LeaseInterval + time.Second
)

// bpf/redirect/redirect.c has the same values.
const (
	// OriginalPort is the port of a redirect address at which the kernel connects a sidecar to the original destination.
	// Nothing can listen on it, so the connection is refused if the kernel does not. Either way, the kernel concludes that
	// the sidecar cannot reach the destination's endpoints; see [Rule.Headless].
	OriginalPort = 0
	// IPv6Source is the source address of the redirected connections whose original destination is an IPv6 address.
	IPv6Source = "127.0.6.6"
)
