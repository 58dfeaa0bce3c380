// Package callstats defines the call metrics of the admin API, and aggregates them.
//
//	/calls          []Report   calls per method and outcome, and connections; one report per node
//	/calls/recent   []Call     individual calls: failed calls, and all calls of tapped sidecars
//	/calls/history  History    which workload called which method, by day
//	/calls/unused   Unused     methods that no workload has called recently
//	/calls/pools    []Pool     each pod's calls and weight, per destination, caller namespace and node
//
// Call metrics come from clients, which are not trusted. A sidecar's reports affect only the load balancing of clients
// in its own namespace.
package callstats

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

// Placeholder method names.
const (
	// MethodOther replaces gRPC methods that are not known to exist, as in "pkg.Service/other". It bounds cardinality,
	// because callers can invent method names.
	MethodOther = "other"
	// MethodHTTP is the method of all requests that name no gRPC method.
	MethodHTTP = "HTTP"
)

// Party is the caller or the callee of a call. The zero value is an unknown party.
type Party struct {
	Namespace string `json:"namespace"`
	// Workload is KIND/NAME, such as Deployment/cart.
	Workload string `json:"workload"`
	// Revision is the name of the pods' owner, such as cart-7d9c5f6b8. It is empty for the caller of a [Row].
	Revision string `json:"revision,omitempty"`
	Zone     string `json:"zone,omitempty"`
	// Pod is the pod name. It is set only for individual calls.
	Pod string `json:"pod,omitempty"`
	// Hidden is set, and all other fields are empty, if the user may not see the party's namespace.
	Hidden bool `json:"hidden,omitempty"`
}

// String returns NAMESPACE/KIND/NAME, or "unknown" for the zero value.
func (p Party) String() string {
	if p.Hidden {
		return "another namespace"
	}
	if p.Workload == "" {
		return cmp.Or(p.Namespace, "unknown")
	}
	return p.Namespace + "/" + p.Workload
}

// Stable returns the party's workload as call metrics name a caller: a CronJob stands for its Jobs.
func (p Party) Stable() Party {
	kind, name, _ := strings.Cut(p.Workload, "/")
	if cronJob := mtls.WorkloadOf(kind, name); cronJob != name {
		p.Workload = "CronJob/" + cronJob
	}
	return Party{Namespace: p.Namespace, Workload: p.Workload}
}

// Stored returns the party as policies and stored data name it, for comparisons: a Rollout becomes a Deployment.
func (p Party) Stored() Party {
	p.Workload = format.StoredWorkload(p.Workload)
	return p
}

// SortParties sorts the parties by name, and removes duplicates.
func SortParties(parties []Party) []Party {
	slices.SortFunc(parties, func(a, b Party) int { return cmp.Compare(a.String(), b.String()) })
	return slices.Compact(parties)
}

// Report has the call metrics of the sidecars on one node.
type Report struct {
	// Agent is the node name. It is empty in a response that comes directly from the node's agent.
	Agent string `json:"agent,omitempty"`
	// Since is the start of the totals. It can predate the agent process.
	Since time.Time `json:"since"`
	// Gaps are the periods in the last hour when the agent was down. Latencies and individual calls are missing for
	// those periods, but totals are complete, except for Undercounted.
	Gaps []Gap `json:"gaps"`
	// MinuteSeconds is the number of seconds of the last minute that the report covers; 0 means 60. It is less than 60
	// if the totals started within that minute, or if the agent has just returned from an outage of more than a minute.
	MinuteSeconds int   `json:"minute_seconds,omitempty"`
	Rows          []Row `json:"rows"`
	// Connections counts what sidecars tunnel or pass through.
	Connections []ConnectionRow `json:"connections,omitempty"`
	// Proxyless has the calls of proxyless gRPC clients.
	Proxyless []ProxylessRow `json:"proxyless,omitempty"`
	// Silent lists the connected clients that do not report call metrics.
	Silent []Silent `json:"silent"`
	// Undercounted lists the sidecars that may have lost entries of [CounterLogName] in the last hour.
	Undercounted []Silent `json:"undercounted,omitempty"`
	// Untimed lists the sidecars whose recent calls lack latencies because of [MaxHistograms].
	Untimed []Silent `json:"untimed,omitempty"`
	// Unbalanced lists the unmarked ports whose calls are missing from Rows.
	Unbalanced []UnbalancedPort `json:"unbalanced_ports,omitempty"`
	// Headless lists the connections to headless Services whose calls are missing from Rows.
	Headless []HeadlessFlow `json:"headless_flows,omitempty"`
	// Problems are those of the agent and its node's workloads.
	Problems []diagnosis.Problem `json:"problems,omitempty"`
	// At is the time of the response, on the same clock as the other timestamps.
	At time.Time `json:"at,omitzero"`
}

// Gap is a period without data.
type Gap struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
}

// Silent is a client that does not report call metrics.
type Silent struct {
	Client string `json:"client"` // NAMESPACE/NAME of its pod
	Reason string `json:"reason"` // one line with the cause and the fix
	// Proxyless is set for a connected client whose call counts are in [Report.Proxyless].
	Proxyless bool `json:"proxyless,omitempty"`
}

// Row has the calls of one method from one workload to one revision of another.
type Row struct {
	Caller Party `json:"caller"`
	// Callee has no Revision if the calls were not sent to a pod that the agent knew. It is then the workload behind
	// the Service, or the zero value if the Service has no workload or several.
	Callee Party `json:"callee"`
	// CallerGone and CalleeGone are set if that workload no longer has any pods.
	CallerGone bool `json:"caller_gone,omitempty"`
	CalleeGone bool `json:"callee_gone,omitempty"`
	// Service is the Kubernetes Service that was dialed, such as shop/cart. It is empty if the calls named only a gRPC
	// service.
	Service string `json:"service,omitempty"`
	// Method is pkg.Service/Method, pkg.Service/[MethodOther] or [MethodHTTP].
	Method string `json:"method"`
	// Encrypted is set if the calls used mTLS.
	Encrypted bool      `json:"encrypted,omitempty"`
	Outcomes  []Outcome `json:"outcomes"`
	// ClusterIPFallbacks is the number of calls in the last minute that the ClusterIP fallback served.
	ClusterIPFallbacks uint64 `json:"cluster_ip_fallbacks,omitempty"`
	// PlaintextFallbacks is like ClusterIPFallbacks, but is 0 unless the caller and all pods of the Service have mTLS.
	PlaintextFallbacks uint64 `json:"plaintext_fallbacks,omitempty"`
	// CrossZone is the fraction of the caller's recent calls to the revision, on any method, that went to another zone.
	// It is an estimate from sampled calls, and nil without samples or if the zones are unknown.
	CrossZone *float64 `json:"cross_zone,omitempty"`
	// Latency covers the calls of the last minute, except streams.
	Latency Latency `json:"latency"`
	// StatusInBody is set if an outcome has [ReasonStatusInBody].
	StatusInBody bool `json:"status_in_body,omitempty"`
	// LastFailure is the approximate time of the last failure within the last minute, or zero if there was none.
	LastFailure time.Time `json:"last_failure,omitzero"`
	// LastSuccess is the same for the other calls, except those with [VerdictCanceled].
	LastSuccess time.Time `json:"last_success,omitzero"`
}

// Outcome counts the calls of a row that have the same status and reason.
type Outcome struct {
	// Status is a gRPC status name such as UNAVAILABLE, or an HTTP status such as "HTTP 503". It is CANCELLED if the
	// caller canceled the call.
	Status string `json:"status"`
	// These fields explain a response that the sidecar generated, and are empty if the server responded. Reason is
	// for people. Use [Outcome.Why] and [Outcome.SetReason].
	Reason       string     `json:"reason,omitempty"`
	ReasonCode   ReasonCode `json:"reason_code,omitempty"`
	ReasonDetail string     `json:"reason_detail,omitempty"`
	// Total is the count since [Report.Since], and is never 0. Minute is the count for the last minute.
	Total  uint64 `json:"total"`
	Minute uint64 `json:"minute"`
}

// Call is a single call.
type Call struct {
	// Agent and ID together identify the call. Agent is as in [Report].
	Agent string    `json:"agent,omitempty"`
	ID    uint64    `json:"id"`
	Time  time.Time `json:"time"` // start time

	Caller Party `json:"caller"`
	Callee Party `json:"callee"`
	// Address is the endpoint's ip:port, empty if none was chosen.
	Address string `json:"address,omitempty"`
	// Authority is the address that the application dialed.
	Authority string `json:"authority"`
	Service   string `json:"service,omitempty"` // as in Row
	Method    string `json:"method"`            // as sent, without the leading slash; method and path for HTTP requests
	Cluster   string `json:"cluster,omitempty"`

	Status  string `json:"status"`
	Message string `json:"message,omitempty"` // gRPC status message
	// The reason is as in [Outcome].
	Reason       string     `json:"reason,omitempty"`
	ReasonCode   ReasonCode `json:"reason_code,omitempty"`
	ReasonDetail string     `json:"reason_detail,omitempty"`
	// Attempts is the number of attempts, or 0 if it is unknown.
	Attempts int `json:"attempts,omitempty"`
	// Seconds is the duration of the call. Deadline is its timeout in seconds, or 0 if it had none.
	Seconds  float64 `json:"seconds"`
	Deadline float64 `json:"deadline,omitempty"`
}

// Failed reports whether the caller received an error. Unlike [IsFailure], it includes statuses such as NOT_FOUND. It
// is false with [ReasonStreamDeadline], and for canceled calls except with [ReasonAbandoned].
func (c *Call) Failed() bool {
	if code, ok := strings.CutPrefix(c.Status, "HTTP "); ok {
		return code >= "400"
	}
	if c.Status == StatusCancelled {
		return c.Why().Code == ReasonAbandoned
	}
	return c.Status != StatusOK && c.Why().Code != ReasonStreamDeadline
}

// History records which workload called which method, by day. It is replicated to all agents.
type History struct {
	// Since is the first UTC date with data, such as 2026-11-03. It is empty if there is no data.
	Since string `json:"since"`
	Uses  []Use  `json:"uses"`
}

// Use records that one workload calls a method of another workload.
type Use struct {
	Caller Party  `json:"caller"`
	Callee Party  `json:"callee"`
	Method string `json:"method"` // pkg.Service/Method
	First  string `json:"first"`  // date of the first recorded call
	Last   string `json:"last"`
}

// Unused lists the methods that no workload has called within a number of days.
type Unused struct {
	// Since is [History.Since]. There is no data for earlier days.
	Since   string         `json:"since"`
	Days    int            `json:"days"`
	Methods []UnusedMethod `json:"methods"`
	// Listed is the number of methods discovered by reflection, whether or not they were called.
	Listed int `json:"listed"`
	// Unlisted lists the gRPC workloads without reflection, whose methods are unknown.
	Unlisted []Party `json:"unlisted"`
	// Tunneled lists the workloads that received gRPC connections through tunnels, in which no sidecar sees methods.
	Tunneled []Party `json:"tunneled,omitempty"`
	// ServingHTTP lists the workloads that received requests without a gRPC method, such as those of a REST gateway.
	ServingHTTP []Party `json:"serving_http,omitempty"`
	// Unanswered lists the nodes whose agents did not respond. Their clients are missing from Silent.
	Unanswered []string `json:"unanswered,omitempty"`
	// Evicted is set if the history has reached a limit, and may have lost calls that were made within Days.
	Evicted bool `json:"evicted,omitempty"`
	// Silent lists the clients whose calls within Days may be missing. They might call the unused methods.
	Silent []Silent `json:"silent"`
	// SilentElsewhere is set if Silent omits clients, because the user may not see their namespaces.
	SilentElsewhere bool `json:"silent_elsewhere,omitempty"`
}

// UnusedMethod is a method that a workload serves.
type UnusedMethod struct {
	Callee Party  `json:"callee"`
	Method string `json:"method"`
	Last   string `json:"last,omitempty"` // date of the last call; empty if none was recorded
}
