package agent

import (
	"strings"

	"github.com/fingerpost/fingerpost/agent/internal/admin"
	"github.com/fingerpost/fingerpost/agent/internal/explain"
	"github.com/fingerpost/fingerpost/agent/journal"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// Responses of the admin API. See also [Status].
type (
	OwnerView    = admin.OwnerView // a row of /owners
	PresumedView = admin.PresumedView
	VariantView  = admin.VariantView
	Recollected  = admin.Recollected // a row of /recollect
	ServiceRow   = admin.ServiceRow  // a row of /services
	PeerView     = admin.PeerView    // a row of /peers
	PathView     = admin.PathView    // a row of /paths
	ObservedView = admin.ObservedView
	Readiness    = admin.Readiness // the response of /ready

	// Explanation is the response of /explain/pod, /explain/service and /explain/workload.
	Explanation struct {
		Verdict string `json:"verdict"` // one line; starts with "FAILING" if Failing is set
		// Failing summarizes the calls that are failing. It is empty if few or none fail.
		Failing string `json:"failing,omitempty"`
		Facts   []Fact `json:"facts"`
	}
	Fact explain.Fact

	CallShare explain.Share
	AbsentPod explain.AbsentPod
	// ReportedCalls has the call metrics that sidecars report for calls like the one being explained.
	ReportedCalls = explain.ReportedCalls
	Waited        explain.Waited   // the response of /wait
	Decision      journal.Decision // a row of /decisions

	ProxyView        = explain.Proxy // a row of /proxies
	CallsView        = explain.SidecarCalls
	UnmarkedPortView = explain.UnmarkedPort
	// DetectedPortView is an element of [ProxyView.Detected].
	DetectedPortView = explain.DetectedPort
)

// SetFailing replaces Failing, and the summary at the start of Verdict, with summary. Use it when call metrics from
// more nodes are available. An empty summary leaves only the configuration's verdict.
func (e *Explanation) SetFailing(summary string) {
	e.Verdict = explain.VerdictPrefix(summary) + strings.TrimPrefix(e.Verdict, explain.VerdictPrefix(e.Failing))
	e.Failing = summary
}

// The values of [CallsView].State that commands act on.
const (
	CallsRedirected = explain.CallsRedirected
	CallsNone       = explain.CallsNone
)

// CallExplanation is the response of /explain/call.
type CallExplanation struct {
	Explanation
	From      string                   `json:"from"` // namespace/name of the calling pod
	Authority string                   `json:"authority"`
	Path      string                   `json:"path"`
	Code      string                   `json:"code"` // gRPC status, or HTTP status for a non-gRPC call
	Message   string                   `json:"message"`
	Cause     string                   `json:"cause"`
	Do        string                   `json:"do"`
	Route     string                   `json:"route"`
	Shares    []CallShare              `json:"shares"`
	Cluster   string                   `json:"cluster"`
	Endpoints []resources.EndpointView `json:"endpoints"`
	Absent    []AbsentPod              `json:"absent"`
	Decisions []Decision               `json:"decisions"`
	Reported  *ReportedCalls           `json:"reported"` // null if the caller is on another agent's node
}
