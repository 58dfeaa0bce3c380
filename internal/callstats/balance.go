package callstats

import "time"

// Pool is a set of pods across which the clients of one namespace on one node balance their calls. Its figures are
// estimates from sampled calls.
type Pool struct {
	Node      string `json:"node"`      // the callers' node
	Namespace string `json:"namespace"` // the callers' namespace; empty if the user may not see it
	// Service is the called Kubernetes Service (NAMESPACE/NAME), and Port is its port. For calls that name only a gRPC
	// service, GRPCService is set instead.
	Service     string `json:"service,omitempty"`
	Port        uint16 `json:"port,omitempty"`
	GRPCService string `json:"grpcService,omitempty"`
	// Seconds is the period that the figures cover, at most a minute.
	Seconds float64 `json:"seconds"`
	// Pods lists all pods that can receive calls, including those that received none.
	Pods []PoolPod `json:"pods"`
	// Departed lists the pods that had calls in the period, but do not belong to the pool. They have no weight.
	Departed []PoolPod `json:"departed,omitempty"`
	// Overload is set while the pods are overloaded.
	Overload *Overload `json:"overload,omitempty"`
}

// States of an [Overload].
const (
	OverloadUnprotected = "unprotected" // load shedding is not enabled
	OverloadSpilling    = "spilling"    // calls go to other zones, and none are shed
	OverloadShedding    = "shedding"
	OverloadSuspended   = "suspended" // shedding did not lower the latency
)

// Overload describes a [Pool] whose calls miss their deadlines because nearly all pods are slow.
type Overload struct {
	State string `json:"state"`
	// Limit is the average number of calls that each sidecar may have in flight while shedding, besides its streams.
	Limit float64 `json:"limit,omitempty"`
}

// PoolPod is one pod of a [Pool].
type PoolPod struct {
	// Callee has the pod's name and workload. It is zero for an endpoint without a pod.
	Callee  Party  `json:"callee"`
	Address string `json:"address"` // IP address
	// Calls is the estimated number of calls. Failures is the number of calls that failed through the server's fault.
	Calls    float64 `json:"calls"`
	Failures float64 `json:"failures"`
	// Rejected is the number of calls with a status that is normally the caller's fault, such as NOT_FOUND.
	Rejected float64 `json:"rejected,omitempty"`
	// Canceled and Unseen are the numbers of calls with [VerdictCanceled] and [VerdictUnseen].
	Canceled float64 `json:"canceled,omitempty"`
	Unseen   float64 `json:"unseen,omitempty"`
	// Proxyless has the calls of proxyless clients, which the other figures omit.
	Proxyless ProxylessCalls `json:"proxyless,omitzero"`
	// Latency has the durations of the sampled calls, without streams.
	Latency Latency `json:"latency"`
	// Weight is zero for a hidden pod.
	Weight   Weight    `json:"weight,omitzero"`
	Demotion *Demotion `json:"demotion,omitempty"`
	// Absence is set only in [Pool.Departed], and not for a hidden pod.
	Absence Absence `json:"absence,omitempty"`
}

// Absence is why a pod with calls does not belong to their [Pool].
type Absence string

// The absences are stable JSON values.
const (
	AbsenceUnready     Absence = "unready"
	AbsenceTerminating Absence = "terminating"
	AbsenceUnlisted    Absence = "unlisted" // it gets new calls, although it is not among the destination's endpoints
	AbsenceRemoved     Absence = "removed"  // it gets no new calls
)

// Reasons for a [Demotion].
const (
	DemotedSlow    = "slow"
	DemotedFailing = "failing"
)

// Demotion describes a pod whose [Weight] stays low because it is slow or failing.
type Demotion struct {
	Since  time.Time `json:"since"`
	Reason string    `json:"reason"` // DemotedSlow or DemotedFailing
	// Weight is the pod's share of calls relative to a healthy pod's, between 0 and 1.
	Weight float64 `json:"weight"`
	// Recovering is set once the pod has responded well again and its weight is growing.
	Recovering bool `json:"recovering,omitempty"`
	// OnTrial is set while a slow pod gets more calls, to find out whether it only lacked them.
	OnTrial bool `json:"onTrial,omitempty"`
	// Pod and Peers are the evidence: the calls to this pod that led to the demotion, and the calls to the other pods
	// on the same methods in the same period.
	Pod   Evidence `json:"pod"`
	Peers Evidence `json:"peers"`
}

// Evidence summarizes recent calls. Its counts are estimates from samples.
type Evidence struct {
	Calls  int `json:"calls"`
	Failed int `json:"failed"`
	Slow   int `json:"slow"`
	// MedianSeconds is the median duration, or 0 if unknown.
	MedianSeconds float64 `json:"medianSeconds"`
	// Proxyless is set for evidence from load reports. Failed then counts the calls that were not OK or hang, and
	// MedianSeconds is a rough estimate of the mean.
	Proxyless bool `json:"proxyless,omitempty"`
}
