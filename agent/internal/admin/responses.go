package admin

import (
	"time"

	"github.com/fingerpost/fingerpost/agent/collect"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// OwnerView is one row of the /owners response.
type OwnerView struct {
	Key       string `json:"key"`
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	Workload  string `json:"workload"`
	Knowledge string `json:"knowledge"`
	Origin    string `json:"origin"`
	// Peer is the node whose agent discovered the services, and Collected is when it did. Both are omitted unless
	// Origin is peer.
	Peer      string     `json:"peer,omitempty"`
	Collected *time.Time `json:"collected,omitempty"`
	Services  []string   `json:"services"` // known services, excluding Presumed
	Pods      []string   `json:"pods"`
	Reason    string     `json:"reason"`
	// Presumed lists the services inherited from other revisions.
	Presumed []PresumedView `json:"presumed,omitempty"`
	// Variants is set only if the owner's pods serve different services.
	Variants []VariantView `json:"variants,omitempty"`
	// Added and Dropped list the services gained and lost since the workload's previous revision. Previous is that
	// revision's key, or empty if nothing changed.
	Added    []string `json:"added"`
	Dropped  []string `json:"dropped"`
	Previous string   `json:"previous"`
}

// PresumedView lists the services that an owner inherits from another owner.
type PresumedView struct {
	From     string   `json:"from"` // the other owner's key
	Services []string `json:"services"`
}

// VariantView describes a subset of an owner's pods that serves different services from the rest.
type VariantView struct {
	Images   string   `json:"images"`
	Pods     []string `json:"pods"`
	Services []string `json:"services"`
}

// Recollected is one row of the response to POST /recollect: the owner's current state and the result of its
// rediscovery.
type Recollected struct {
	Owner  OwnerView      `json:"owner"`
	Report collect.Report `json:"report"`
}

// ServiceRow is one row of the /services response. OwnerNames and ClaimantNames are the display names, as in /owners,
// for the keys in Owners and Claimants.
type ServiceRow struct {
	resources.ServiceView
	OwnerNames    []string `json:"owner_names"`
	ClaimantNames []string `json:"claimant_names"`
}

// PeerView is one row of the /peers response. It describes an agent, possibly this one.
type PeerView struct {
	Node    string `json:"node"`
	Zone    string `json:"zone"`
	Address string `json:"address"` // IP:port
	// State is self, connected, idle (no connection is needed) or backoff (a request failed, and is not retried before
	// Until).
	State string     `json:"state"`
	Until *time.Time `json:"until,omitempty"`
	// Serving is set if the peer has an open stream to this agent.
	Serving bool `json:"serving"`
	// LastContact is the time of the last response, or null if there was none.
	LastContact *time.Time `json:"last_contact"`
	// LastError is a single line, and is empty if the last request succeeded.
	LastError string `json:"last_error"`
	// Records counts the owners whose services the peer discovered, including results relayed by other agents.
	Records int `json:"records"`
}

// PathView is one row of the /paths response.
type PathView struct {
	// Address is the ip:port of an endpoint, or of any destination that a process on this node has connected to.
	Address string `json:"address"`
	// Pod and Node are empty if the address belongs to no known pod.
	Pod  string `json:"pod"`
	Node string `json:"node"`
	// Class is host, local, same-l2, gateway, tunnel, unknown or unreachable.
	Class string `json:"class"`
	// Wired is null for a pod on another node.
	Wired *bool `json:"wired"`
	// Link is the outgoing network interface. Via is the next hop, or empty if there is none.
	Link   string `json:"link"`
	Via    string `json:"via"`
	Reason string `json:"reason"`
	// CostUS is the estimated connect time in microseconds, or null if the address is unreachable.
	CostUS *int64 `json:"cost_us"`
	// Observed is null if there were no connections or observation is off.
	Observed *ObservedView `json:"observed"`
}

// ObservedView counts the outcomes of connections to one address and port.
type ObservedView struct {
	Connects    uint64 `json:"connects"`
	OK          uint64 `json:"ok"`
	Refused     uint64 `json:"refused"`
	TimedOut    uint64 `json:"timed_out"`
	Unreachable uint64 `json:"unreachable"`
	GivenUp     uint64 `json:"given_up"`
	Retransmits uint64 `json:"retransmits"`
	// SYN round-trip times in microseconds; 0 if none was measured.
	RTTLastUS    int64     `json:"rtt_last_us"`
	RTTMinUS     int64     `json:"rtt_min_us"`
	RTTAverageUS int64     `json:"rtt_average_us"`
	Last         time.Time `json:"last"`
}

// Readiness is the response of /ready.
type Readiness struct {
	Ready bool `json:"ready"`
	// Reason explains why the agent is not ready, or lists the owners with pending discovery.
	Reason string `json:"reason"`
}
