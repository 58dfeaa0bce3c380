package agent

import (
	"github.com/fingerpost/fingerpost/agent/internal/explain"
	"github.com/fingerpost/fingerpost/agent/journal"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// The answers of the admin API, beside [Status], [OwnerView], [ServiceRow], [PeerView] and [PathView].
type (
	// Explanation is the answer of /explain/pod, /explain/service and /explain/workload.
	Explanation struct {
		Verdict string `json:"verdict"` // one line
		Facts   []Fact `json:"facts"`
	}
	Fact explain.Fact

	CallShare explain.Share
	AbsentPod explain.AbsentPod
	// ReportedCalls is what sidecars report of calls like the one in question.
	ReportedCalls = explain.ReportedCalls
	Waited        explain.Waited   // of /wait
	Decision      journal.Decision // a row of /decisions

	ProxyView = explain.Proxy // a row of /proxies
	CallsView = explain.SidecarCalls
)

// The states of [CallsView] that commands look at.
const (
	CallsRedirected = explain.CallsRedirected
	CallsNone       = explain.CallsNone
)

// CallExplanation is the answer of /explain/call.
type CallExplanation struct {
	Explanation
	From      string                   `json:"from"` // namespace/name of the calling pod
	Authority string                   `json:"authority"`
	Path      string                   `json:"path"`
	Code      string                   `json:"code"` // gRPC code, or HTTP status of a call that is not gRPC
	Message   string                   `json:"message"`
	Cause     string                   `json:"cause"`
	Do        string                   `json:"do"`
	Route     string                   `json:"route"`
	Shares    []CallShare              `json:"shares"`
	Cluster   string                   `json:"cluster"`
	Endpoints []resources.EndpointView `json:"endpoints"`
	Absent    []AbsentPod              `json:"absent"`
	Decisions []Decision               `json:"decisions"`
	Reported  *ReportedCalls           `json:"reported"` // null if only another agent knows
}
