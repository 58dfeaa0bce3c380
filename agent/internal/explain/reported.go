//go:build linux

package explain

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// CallReports provides the call metrics of this node's sidecars. Clients are not trusted, so for a given authority
// these metrics never affect [Call.Code].
type CallReports interface {
	Report() callstats.Report
	// Recent returns the individual calls that ended within the given time, oldest first: all failed calls, and
	// possibly others. complete is false if some were already evicted.
	Recent(within time.Duration) (recent []callstats.Call, complete bool)
	// IsStalled reports whether the sidecar of a pod ("namespace/name") is connected, but has stopped reporting.
	IsStalled(pod string) bool
}

// reportWindow is the window for reported outcomes. It matches [callstats.Outcome.Minute].
const reportWindow = time.Minute

// maxLastFailedAge is the maximum age of the last failed call.
const maxLastFailedAge = time.Hour

// quietPeriod is the time without a failed call after which the cause may be gone.
const quietPeriod = 5 * time.Second

// addReported inserts the metrics of matching calls from the caller's workload at index at. They must precede the facts
// about the destination, because a restricted explanation is cut off at the first fact about another namespace.
func (c *call) addReported(at int) {
	if c.Reports == nil || c.caller == nil {
		return
	}
	later := slices.Clone(c.Facts[at:])
	c.Facts = c.Facts[:at]
	defer func() { c.Facts = append(c.Facts, later...) }()

	report := c.reportedRows()
	workload := c.reportedCaller()
	if c.isDirect && len(c.clients) > 0 && !c.wasParsed() {
		c.addReportedTunnels(report, workload)
		return
	}
	method, sum := c.sumReported(report)
	c.Reported = &ReportedCalls{Calls: sum.Minute, Failed: sum.Failed, Outcomes: []callstats.Outcome{}}
	for _, o := range sum.Outcomes {
		if o.Minute > 0 {
			c.Reported.Outcomes = append(c.Reported.Outcomes, o)
		}
	}
	if sum.Total == 0 {
		c.Reported.Missing = c.explainNoReport(report)
		isOwn := func(r *callstats.Row) bool {
			return r.Caller.Namespace == c.caller.Namespace && r.Caller.Workload == workload && c.isToDestination(r)
		}
		if !c.addProxyless(&c.Explanation, report, isOwn) {
			c.add(aboutReported, "no metrics for %s: %s", plain(method), relayed(c.Reported.Missing))
		}
	} else {
		c.add(aboutReported, "%s; reported by the sidecars of %s on node %q",
			describeSum(&sum, "to "+method), plain(workload), plain(c.Node)).
			shorten(describeSum(&sum, "from this workload and node"))
	}
	c.Failing = summarizeFailedSum(&sum, "")
	recent := c.recentFailedCalls()
	// Failed calls are reported immediately, but counters lag by several seconds.
	latest := slices.DeleteFunc(slices.Clone(recent), func(r callstats.Call) bool {
		return !r.IsFailure() || time.Since(r.End()) >= reportWindow
	})
	if c.Failing == "" && callstats.AreFailing(uint64(len(latest)), sum.Minute) {
		c.Failing = summarizeFailedCalls(latest, false, "")
	}
	noneFailed := sum.Failed == 0 && len(latest) == 0
	if c.Code == codeUnavailable && sum.Minute > 0 && noneFailed {
		c.add(aboutReported, "either the problem is new, or the calls use an earlier connection to one pod, such as the ClusterIP fallback")
	}
	if len(recent) == 0 {
		return
	}
	last := &recent[len(recent)-1]
	c.Reported.LastFailed = last
	isCurrent := last.IsFailure() && time.Since(last.End()) < reportWindow
	// As after a single trial call. An agent that has just started may not have the counters of the successful calls yet.
	noneSucceeded := sum.Failed == sum.Completed() && (sum.Minute > 0 || !c.lacksCounters(&sum))
	needsAction := isCurrent && (c.Failing != "" || noneSucceeded)
	c.add(aboutLastFailed, "%s; reported by the sidecar of %s", describeCall(last), qualified(c.From)).
		as(info).warnIf(needsAction)
	// The advice for a direct connection does not apply to calls that the sidecar has handled.
	if c.Code == codeOK && (c.Do.isOptional || c.isDirect) && needsAction {
		c.Do = cmp.Or(c.adviseOnReported(last), c.Do)
	}
}

// addReportedTunnels adds what is reported instead of metrics for a call that the sidecar does not parse.
func (c *call) addReportedTunnels(report *callstats.Report, workload string) {
	c.Reported = &ReportedCalls{Missing: "the sidecar does not parse these calls", Outcomes: []callstats.Outcome{}}
	text, sum := c.describeTunnels(report)
	if text == "" {
		c.add(aboutReported, "no metrics: %s", relayed(c.Reported.Missing))
		return
	}
	c.add(aboutReported, "%s; reported by the sidecars of %s on node %q", text, plain(workload), plain(c.Node))
	if failed := sum.AllFailed().Minute; callstats.AreFailing(failed, sum.Opened.Minute+failed) {
		c.Failing = "connections in the last minute: " + sum.DescribeFailures()
	}
}

func (c *call) reportedRows() *callstats.Report {
	if c.report == nil {
		report := c.Reports.Report()
		c.report = &report
	}
	return c.report
}

// useReportedAuthority sets the authority to the one that the calling pod's application dials for matching calls.
func (c *call) useReportedAuthority() {
	dialed := c.dialedAuthorities()
	if len(dialed) == 0 || len(dialed) == 1 && dialed[0] == ownAddress {
		return
	}
	c.Authority, c.isAuthorityReported = dialed[0], true
	c.name = c.routeByName(c.Authority)
	text := relayed(c.Authority) + ", as reported for earlier calls of this workload; if the pod dials another, pass --authority"
	if len(dialed) > 1 {
		text = phrasef("%s, which the application last dialed for these calls according to its sidecar; it also dials %s (select one with --authority)",
			relayed(c.Authority), abbreviate(each(dialed[1:], relayed), 3))
	}
	c.add(aboutAuthority, "%s", text)
}

// dialedAuthorities returns the authorities that the calling pod dials for matching calls, most recent first. Calls
// routed by service name yield [ownAddress]. Individual call records have the exact authority; aggregated metrics only
// have the Service.
func (c *call) dialedAuthorities() []string {
	if c.Reports == nil || c.caller == nil {
		return nil
	}
	type dialed struct{ authority, service string }
	var all []dialed
	latest := map[string]uint64{} // calls of the last minute, by Service
	recent, _ := c.Reports.Recent(maxLastFailedAge)
	for _, r := range slices.Backward(recent) {
		_, path, isHTTP := strings.Cut(r.Method, " ")
		if !isPod(&r.Caller, c.caller) || !c.matchesCall(&r) || isHTTP && path != c.Path {
			continue
		}
		all = append(all, dialed{c.authorityOf(&r), r.Service})
		if time.Since(r.End()) < reportWindow {
			latest[r.Service]++
		}
	}
	if !c.isHTTP && c.name.Service != "" {
		report := c.reportedRows()
		method, _ := c.sumReported(report)
		services := map[string]uint64{}
		for i := range report.Rows {
			if r := &report.Rows[i]; c.isFromCaller(r) && r.Method == method {
				var sum callstats.Sum
				sum.Add(r)
				services[r.Service] += sum.Minute
			}
		}
		byCalls := slices.SortedFunc(maps.Keys(services), func(a, b string) int {
			return cmp.Or(cmp.Compare(services[b], services[a]), cmp.Compare(a, b))
		})
		for _, service := range byCalls {
			latest[service] += services[service]
			if !slices.ContainsFunc(all, func(d dialed) bool { return d.service == service }) {
				all = append(all, dialed{c.authorityOfService(service), service})
			}
		}
	}
	slices.SortStableFunc(all, func(a, b dialed) int { return cmp.Compare(min(latest[b.service], 1), min(latest[a.service], 1)) })
	var authorities []string
	for _, d := range all {
		if !slices.Contains(authorities, d.authority) {
			authorities = append(authorities, d.authority)
		}
	}
	return authorities
}

// authorityOf returns an authority that resolves to the address that a call dialed. An application can override the
// authority, but a redirected call is routed by its dialed address.
func (c *call) authorityOf(single *callstats.Call) string {
	if single.Authority == "" || c.routeByName(single.Authority).ByPath {
		return c.authorityOfService(single.Service)
	}
	to := c.resolve(c.namespace, withDefaultPort(single.Authority, c.isHTTP), "")
	if single.Service == "" || to.Service.String() == single.Service {
		return single.Authority
	}
	if authority := c.authorityOfService(single.Service); authority != ownAddress {
		return authority
	}
	return single.Authority
}

// authorityOfService returns the authority for a Service (NAMESPACE/NAME), with its gRPC port or else its first port.
// It returns [ownAddress] if the Service does not exist.
func (c *call) authorityOfService(service string) string {
	namespace, host, _ := strings.Cut(service, "/")
	s := c.Directory.Service(nodecache.Name{Namespace: namespace, Name: host})
	if service == "" || s == nil || len(s.Ports) == 0 {
		return ownAddress
	}
	if namespace != c.namespace {
		host += "." + namespace
	}
	port := s.Ports[max(0, slices.IndexFunc(s.Ports, nodecache.ServicePort.IsGRPC))]
	return fmt.Sprintf("%s:%d", host, port.Port)
}

// isFromCaller reports whether a row belongs to the calling pod's workload.
func (c *call) isFromCaller(r *callstats.Row) bool {
	return r.Caller.Namespace == c.namespace && r.Caller.Workload == c.reportedCaller()
}

// reportedCaller returns the calling pod's workload as the metrics name it.
func (c *call) reportedCaller() string {
	return callstats.Party{Workload: format.Workload(c.caller.Workload.String(), c.caller.OwnerName)}.Stable().Workload
}

// hasHandledCalls reports whether, according to the caller's sidecars, an owner's pods have handled calls to this method.
func (c *call) hasHandledCalls(o *nodecache.Owner) bool {
	if c.Reports == nil || c.caller == nil || c.name.Service == "" {
		return false
	}
	_, revision, _ := strings.Cut(o.Name, "/")
	return slices.ContainsFunc(c.reportedRows().Rows, func(r callstats.Row) bool {
		return r.Method == c.name.Service+"/"+c.name.Method && c.isFromCaller(&r) && r.Callee.Namespace == o.Workload.Namespace && r.Callee.Revision == revision &&
			slices.ContainsFunc(r.Outcomes, func(o callstats.Outcome) bool {
				return o.Total > 0 && o.Why().IsServersResponse() && o.Status != callstats.StatusCancelled && !o.IsFailure()
			})
	})
}

// sumReported totals the calls from the caller's workload to the method, and returns the name that they are counted
// under.
func (c *call) sumReported(report *callstats.Report) (method string, sum callstats.Sum) {
	ofMethod := func(method string) callstats.Sum {
		return sumRows(report, func(r *callstats.Row) bool {
			return c.isFromCaller(r) && r.Method == method && c.matchesService(r.Service) &&
				(method != callstats.MethodHTTP || c.isOwnAddress(c.Authority) || c.isToDestination(r))
		})
	}
	if c.isHTTP || c.name.Service == "" {
		return callstats.MethodHTTP, ofMethod(callstats.MethodHTTP)
	}
	method = c.name.Service + "/" + c.name.Method
	if sum = ofMethod(method); sum.Total > 0 {
		return method, sum
	}
	other := c.name.Service + "/" + callstats.MethodOther
	if unknown := ofMethod(other); unknown.Total > 0 {
		return other, unknown
	}
	return method, sum
}

// matchesCall reports whether a recorded call matches the call being explained; see also hasDestinationOf.
func (c *call) matchesCall(single *callstats.Call) bool {
	if c.isHTTP || c.name.Service == "" {
		return strings.Contains(single.Method, " ") && c.matchesService(single.Service)
	}
	return single.Method == c.name.Service+"/"+c.name.Method && c.matchesService(single.Service)
}

// matchesService reports whether calls that dialed a Service (NAMESPACE/NAME, or empty) can match the call being explained.
func (c *call) matchesService(service string) bool {
	if c.service == (nodecache.Name{}) || service == "" {
		return true
	}
	return c.service.String() == service || slices.Contains(c.backends, service)
}

// isToDestination reports whether a row belongs to the Service or, for a pod's address, the workload being called.
func (c *call) isToDestination(r *callstats.Row) bool {
	if r.Service != "" {
		return c.service.String() == r.Service
	}
	return slices.ContainsFunc(c.Endpoints, func(ep resources.EndpointView) bool {
		pod := c.podOfEndpoint(&ep)
		return pod != nil && r.Callee.Namespace == pod.Namespace &&
			r.Callee.Workload == format.Workload(pod.Workload.String(), pod.OwnerName)
	})
}

// hasDestinationOf reports whether a recorded call went to the Service port or pod that is being called. A gRPC method
// identifies the destination of calls that name none.
func (c *call) hasDestinationOf(single *callstats.Call) bool {
	byName := single.Authority == "" || c.isOwnAddress(single.Authority)
	if c.isOwnAddress(c.Authority) {
		return !c.isHTTP && c.name.Service != "" || byName && single.Service == ""
	}
	if single.Authority == c.Authority {
		return true
	}
	if to, err := netip.ParseAddrPort(single.Address); err == nil && to.Port() != mtls.Port && len(c.Endpoints) > 0 {
		// A Service's failed pod may be gone by now, so any pod with the same port counts.
		isService := single.Service != "" && c.service.String() == single.Service
		return slices.ContainsFunc(c.Endpoints, func(ep resources.EndpointView) bool {
			own, _ := netip.ParseAddrPort(ep.Address)
			return own == to || isService && own.Port() == to.Port()
		})
	}
	// The sidecar's port, or the lack of an endpoint, leaves only the authority to tell the port.
	own := c.resolve(c.namespace, cmp.Or(c.dialed, c.Authority), "")
	other := c.resolve(c.namespace, single.Authority, "")
	if !byName && other.Reason == "" && own.Port != 0 && other.Port != 0 && own.Port != other.Port {
		return false
	}
	if single.Service != "" {
		return single.Service == own.Service.String()
	}
	pod := single.Callee.Namespace + "/" + single.Callee.Pod
	return slices.ContainsFunc(c.Endpoints, func(ep resources.EndpointView) bool { return ep.Pod == pod })
}

// explainNoReport returns why there are no metrics for matching calls.
func (c *call) explainNoReport(r *callstats.Report) string {
	i := slices.IndexFunc(r.Silent, func(s callstats.Silent) bool { return s.Client == c.From })
	switch {
	case i >= 0:
		return r.Silent[i].Reason
	case len(c.clients) == 0:
		return "the pod has no sidecar connected to this agent"
	}
	return fmt.Sprintf("its sidecar has reported no calls to this method since %s", format.Age(r.Since))
}

// sumRows totals the rows that match keep.
func sumRows(r *callstats.Report, keep func(*callstats.Row) bool) (sum callstats.Sum) {
	for i := range r.Rows {
		if keep(&r.Rows[i]) {
			sum.Add(&r.Rows[i])
		}
	}
	return sum
}

// describeSum summarizes the calls of the last minute and their outcomes. which qualifies the calls, as in "to this
// workload".
func describeSum(s *callstats.Sum, which string) phrase {
	text := plural(int(s.Minute), "call") + " " + plain(which) + " in the last minute"
	switch {
	case s.Minute == 0:
		return "no calls " + plain(which) + " in the last minute"
	case s.Failed == 0:
		text += ", none failed"
	case s.Failed == s.Minute:
		text += ", all failed: " + describeOutcomes(s.Outcomes, callstats.Outcome.IsFailure)
	default:
		text = phrasef("%s, %d failed: %s", text, s.Failed, describeOutcomes(s.Outcomes, callstats.Outcome.IsFailure))
	}
	// The remaining statuses, such as NOT_FOUND, are application errors rather than failures.
	others := describeOutcomes(s.Outcomes, func(o callstats.Outcome) bool {
		isOtherCode := o.Status != callstats.StatusOK && !strings.HasPrefix(o.Status, "HTTP ") && !o.IsFailure()
		return isOtherCode || o.Verdict() == callstats.VerdictUnseen
	})
	if others != "" {
		text += "; other statuses: " + others
	}
	return text
}

// describeOutcomes lists the last minute's outcomes that match, with counts if there are several.
func describeOutcomes(outcomes []callstats.Outcome, matches func(callstats.Outcome) bool) phrase {
	outcomes = slices.DeleteFunc(slices.Clone(outcomes), func(o callstats.Outcome) bool { return o.Minute == 0 || !matches(o) })
	var texts []phrase
	for _, o := range outcomes {
		text := describeStatus(o.Status, o.Why())
		if len(outcomes) > 1 {
			text = phrasef("%d %s", o.Minute, text)
		}
		texts = append(texts, text)
	}
	return abbreviate(texts, 3)
}

func describeStatus(status string, reason callstats.Reason) phrase {
	if reason.Code == "" {
		return plain(status)
	}
	return plain(status) + ", " + relayed(reason.String())
}

// serverMessage returns a call's status message if the server sent it. With a reason, it came from the sidecar.
func serverMessage(c *callstats.Call) string {
	if c.Why().Code != "" {
		return ""
	}
	return c.Message
}

// describeCall returns when, where and how a call failed.
func describeCall(c *callstats.Call) phrase {
	text := describeStatus(c.Status, c.Why())
	if message := serverMessage(c); message != "" {
		text += phrasef(": %q", quoted(message))
	}
	if c.Attempts > 1 {
		text += phrasef(", after %d attempts", c.Attempts)
	}
	if c.Address != "" {
		text += ", at " + relayed(c.Address)
	}
	if c.Callee.Pod != "" {
		text += phrasef(", pod %s/%s", namespaceName(c.Callee.Namespace), plain(c.Callee.Pod))
	}
	return age(c.Time) + ": " + text
}

func isPod(p *callstats.Party, r *kube.Record) bool {
	return p.Namespace == r.Namespace && p.Pod == r.Name
}

// recentFailures indexes the individual calls that failed in the last minute.
type recentFailures struct {
	byAddress map[string][]callstats.Call // by [callstats.Call.Address]
	complete  bool                        // see [CallReports.Recent]
}

func (e *Explainer) recentFailures() *recentFailures {
	recent, complete := e.Reports.Recent(reportWindow)
	f := &recentFailures{byAddress: map[string][]callstats.Call{}, complete: complete}
	for _, c := range recent {
		if c.IsFailure() {
			f.byAddress[c.Address] = append(f.byAddress[c.Address], c)
		}
	}
	return f
}

// describe summarizes failed calls to one pod. It returns "" if there are none. Individual calls are ahead of the counters,
// so withCounts must not be set next to a total.
func (f *recentFailures) describe(calls []callstats.Call, withCounts bool) phrase {
	if len(calls) == 0 {
		return ""
	}
	var outcomes []callstats.Outcome
	var callers []string
	for _, c := range calls {
		i := slices.IndexFunc(outcomes, func(o callstats.Outcome) bool { return o.Status == c.Status && o.Why() == c.Why() })
		if i < 0 {
			i, outcomes = len(outcomes), append(outcomes, callstats.Outcome{Status: c.Status})
			outcomes[i].SetReason(c.Why())
		}
		outcomes[i].Minute++
		if name := c.Caller.Namespace + "/" + c.Caller.Pod; !slices.Contains(callers, name) {
			callers = append(callers, name)
		}
	}
	slices.SortFunc(outcomes, func(a, b callstats.Outcome) int {
		return cmp.Or(cmp.Compare(b.Minute, a.Minute), cmp.Compare(a.Status, b.Status), cmp.Compare(a.Reason, b.Reason))
	})
	slices.Sort(callers)
	by := "the sidecar of " + qualified(callers[0])
	if len(callers) > 1 {
		by = phrasef("the sidecars of %s and %s", qualified(callers[0]), plural(len(callers)-1, "other pod"))
	}
	if !withCounts {
		statuses := each(outcomes, func(o callstats.Outcome) phrase { return describeStatus(o.Status, o.Why()) })
		return phrasef("calls to this pod failed in the last minute: %s; reported by %s", abbreviate(statuses, 3), by)
	}
	number := plural(len(calls), "call")
	if !f.complete {
		number = "at least " + number
	}
	return phrasef("%s to this pod failed in the last minute: %s; reported by %s",
		number, describeOutcomes(outcomes, callstats.Outcome.IsFailure), by)
}

// addReportedAt adds the failed calls to an endpoint.
func (c *call) addReportedAt(to netip.AddrPort) {
	if c.Reports == nil {
		return
	}
	if c.failures == nil {
		c.failures = c.recentFailures()
	}
	failed := c.failures.byAddress[to.String()]
	if text := c.failures.describe(failed, false); text != "" {
		c.add(aboutReported, "%s: %s", to, text).warnIf(c.isPodFailing(c.reportedRows(), failed, c.failures.complete))
	}
}

// addReportedPod adds the outcomes of calls to a pod.
func (e *Explainer) addReportedPod(out *Explanation, r *kube.Record) {
	if e.Reports == nil {
		return
	}
	failures := e.recentFailures()
	var toPod []callstats.Call
	for _, calls := range failures.byAddress { // one for each port
		if isPod(&calls[0].Callee, r) {
			toPod = append(toPod, calls...)
		}
	}
	if text := failures.describe(toPod, true); text != "" {
		out.add(aboutReported, "%s", text)
		if report := e.Reports.Report(); e.isPodFailing(&report, toPod, failures.complete) {
			out.Failing = summarizeFailedCalls(toPod, failures.complete, "to this pod")
		}
		return
	}
	_, revision, _ := strings.Cut(r.OwnerName, "/")
	e.addReportedRows(out, "to pods of "+r.OwnerName, func(row *callstats.Row) bool {
		return row.Callee.Namespace == r.Namespace && row.Callee.Revision == revision
	})
	out.Failing = "" // those are the failures of other pods
}

// addReportedWorkload adds the outcomes of calls to a workload. name is KIND/NAME.
func (e *Explainer) addReportedWorkload(out *Explanation, namespace, name string) {
	e.addReportedRows(out, "to this workload", func(r *callstats.Row) bool { return r.Callee.Namespace == namespace && r.Callee.Workload == name })
}

// addReportedService adds the outcomes of calls to a gRPC service. If namespace is set, the caller or callee must be in
// it.
func (e *Explainer) addReportedService(out *Explanation, service, namespace string) {
	e.addReportedRows(out, "to this service", func(r *callstats.Row) bool {
		return strings.HasPrefix(r.Method, service+"/") && (namespace == "" || r.Callee.Namespace == namespace || r.Caller.Namespace == namespace)
	})
}

// addReportedKubeService adds the outcomes of calls that dialed a Kubernetes Service.
func (e *Explainer) addReportedKubeService(out *Explanation, s nodecache.Name) {
	e.addReportedRows(out, "to this Service", func(r *callstats.Row) bool { return r.Service == s.String() })
}

// addReportedRows adds the outcomes of the calls that match keep, and notes clients that report no metrics.
func (e *Explainer) addReportedRows(out *Explanation, which string, keep func(*callstats.Row) bool) {
	if e.Reports == nil {
		return
	}
	report := e.Reports.Report()
	sum := sumRows(&report, keep)
	if hasProxyless := e.addProxyless(out, &report, keep); sum.Minute == 0 && (hasProxyless || e.Peering.Agents() > 1) {
		return // the callers may be on other nodes
	}
	out.Failing = summarizeFailedSum(&sum, which)
	text := phrasef("%s; reported by the sidecars on node %q", describeSum(&sum, which), plain(e.Node))
	report.Silent = slices.DeleteFunc(report.Silent, func(s callstats.Silent) bool { return s.Proxyless })
	if n := len(report.Silent); n > 0 {
		// Do not name the clients: they may be in namespaces that the user cannot access.
		text += phrasef("; no metrics from %s on this node: %s", plural(n, "client"), relayed(report.Silent[0].Reason))
	}
	if e.Peering.Agents() > 1 {
		text += "; run fingerpost calls for all nodes"
	}
	out.add(aboutReported, "%s", text)
}
