package attribution

import (
	"net/netip"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/cancellation"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/ledger"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// Call is an individual call with its caller and callee.
type Call struct {
	callstats.Call // Reason is empty if the server itself responded
	// Authenticated is set if the caller's pod is authenticated. Otherwise, the caller is only the sidecar's claim.
	Authenticated bool
	Owner         nodecache.OwnerKey // owner of the callee's pod; zero if unknown
}

// ResolveFallback reports whether a call is a fallback call. If so, it replaces the call's cluster and endpoint with
// those of the destination.
func (r *Resolver) ResolveFallback(call *decode.Call) bool {
	if !clustername.IsOriginal(call.Cluster) {
		return false
	}
	if call.Local.IsValid() && r.Destination != nil {
		call.Cluster = decode.FallbackCluster(call.Local)
		if to, known := r.Destination(call.Local); known && call.Endpoint.IsValid() {
			call.Endpoint = netip.AddrPortFrom(to.Addr().Unmap(), to.Port())
		}
	}
	return true
}

// ResolveCall resolves the caller and callee of a call. note is zero unless the sidecar's counters misrepresent the call.
// It calls isAbandoned once if the caller canceled a call that was no working stream, and updates call.Reason.
func (r *Resolver) ResolveCall(
	c *Caller, call *decode.Call, isAbandoned func(cancellation.Kind) bool,
) (out *Call, note ledger.Note) {
	out = &Call{Call: printable(call), Authenticated: c.Authenticated}
	out.Caller, out.Service = c.Party, r.CalledService(c.Namespace, call.Cluster)
	_, out.Caller.Pod, _ = strings.Cut(c.Pod, "/")
	r.setCallee(out, call.Endpoint)
	if outcome, found := r.outcomeByCaller(call, out.Owner, isAbandoned); found {
		call.Reason = outcome.Reason("")
		out.SetReason(call.Reason)
		note = ledger.OutcomeNote(call, out.Callee, outcome)
		if out.Callee.Pod == "" && out.Service != "" {
			out.Callee = r.Behind(out.Service).workload
		}
		return out, note
	}
	if call.Status != call.Counted.Status {
		note = ledger.TimeoutNote(call, out.Callee)
	}
	if out.Callee.Pod == "" && out.Service != "" {
		behind := r.Behind(out.Service)
		out.Callee = behind.workload
		if behind.Unready && callstats.IsFailure(call.Status) {
			out.SetReason(callstats.NoEndpoint(out.Service))
		}
	}
	if call.Counted.MayBeRouteFailure(call.Cluster) {
		note = r.attributeRouteFailure(c, call, out)
	}
	return out, note
}

// outcomeByCaller returns the outcome of a call that its caller ended, if that differs from what the status suggests.
func (r *Resolver) outcomeByCaller(
	call *decode.Call, owner nodecache.OwnerKey, isAbandoned func(cancellation.Kind) bool,
) (_ decode.Outcome, found bool) {
	if !call.WasRespondingAtDeadline() && !call.WasCanceled() {
		return decode.Outcome{}, false
	}
	kind := r.kindOf(owner, call.Path)
	isStream := kind == cancellation.Streaming || kind == cancellation.Undescribed && call.HasOpenResponse()
	switch {
	case !call.WasCanceled():
		return decode.StreamDeadline, isStream
	case isStream && call.HasResponseData:
		return decode.StreamCanceled, true
	}
	return decode.Abandoned, isAbandoned(kind)
}

// printable returns the fields of a call that need no lookup.
func printable(call *decode.Call) callstats.Call {
	out := callstats.Call{
		Authority: decode.Sanitize(call.Authority),
		Cluster:   decode.Sanitize(resources.ClusterLabel(call.Cluster)),
		Status:    call.Status,
		Message:   decode.Sanitize(call.Message),
		Attempts:  call.Attempts,
	}
	out.Time, out.Seconds = timesOf(call, time.Now())
	out.SetReason(call.Reason)
	if call.Protocol == decode.PlainHTTP {
		out.Method = decode.Sanitize(call.HTTPMethod + " " + call.Path)
	} else {
		out.Method, out.Deadline = decode.Sanitize(strings.TrimPrefix(call.Path, "/")), call.Timeout.Seconds()
	}
	return out
}

// timesOf returns a call's start and duration. The call never ends after now. Otherwise it would not expire, and would
// be listed as newer than the calls of all other pods.
func timesOf(call *decode.Call, now time.Time) (start time.Time, seconds float64) {
	const maxDuration = 10 * 365 * 24 * time.Hour
	duration := min(max(call.Duration, 0), maxDuration)
	start, latest := call.Start, now.Add(-duration)
	if start.After(latest) || start.Before(now.Add(-maxDuration)) {
		start = latest
	}
	return start, duration.Seconds()
}

// setCallee finds the pod behind the endpoint of a call.
func (r *Resolver) setCallee(out *Call, endpoint netip.AddrPort) {
	if !endpoint.IsValid() {
		return
	}
	out.Address = decode.Sanitize(endpoint.String()) // an IPv6 zone can be any text
	if pod := r.Store.At(endpoint.Addr()); pod != nil {
		out.Callee, out.Owner = PartyOf(pod.Workload, pod.OwnerName), pod.Owner
		out.Callee.Pod, out.Callee.Zone = pod.Name, pod.Zone
		_, out.Callee.Revision, _ = strings.Cut(pod.OwnerName, "/")
	}
}

// attributeRouteFailure sets the destination of a call without a cluster. The result is zero if no route applies.
func (r *Resolver) attributeRouteFailure(c *Caller, call *decode.Call, out *Call) ledger.Note {
	if out.Service = r.routedService(c, call); out.Service == "" {
		return ledger.Note{}
	}
	out.Callee = r.Behind(out.Service).workload
	target := ledger.RouteTarget{Service: out.Service, Workload: out.Callee.Workload}
	service, method := resources.ParseCallPath(call.Path)
	if call.Protocol != decode.PlainHTTP && service != "" && r.isKnownMethod(c, service, method, out.Service, nil, r.newLookups()) {
		target.Method = service + "/" + method
	}
	return ledger.RouteFailureNote(call, target)
}

// routedService returns the Service (namespace/name) that a call dialed, or "" unless that Service has routes.
func (r *Resolver) routedService(c *Caller, call *decode.Call) (service string) {
	if call.Local.IsValid() {
		service = r.CalledService(c.Namespace, clustername.ForRedirected(call.Local, "").Name)
	}
	if service == "" {
		authority := strings.ToLower(call.Authority)
		service = r.CalledService(c.Namespace, clustername.ForAuthority(authority, "").Name)
	}
	namespace, name, _ := strings.Cut(service, "/")
	if len(r.Directory.RoutesOf(nodecache.Name{Namespace: namespace, Name: name})) == 0 {
		return ""
	}
	return service
}
