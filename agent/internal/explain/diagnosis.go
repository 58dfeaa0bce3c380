//go:build linux

package explain

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/workloads"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

// ProblemsOf returns the problems of the rows of [Explainer.Proxies], and of bypassing connections.
// Each has one subject.
func (e *Explainer) ProblemsOf(rows []Proxy) (all []diagnosis.Problem) {
	for i, subject := range subjectsOf(rows) {
		if pod := e.Store.Pod(subject.Namespace, subject.Pod); pod != nil {
			subject = workloads.SubjectOf(&pod.Pod)
		}
		for _, p := range rows[i].Diagnose() {
			all = append(all, p.For(subject))
		}
		if p, ok := unsupportedProblem(&rows[i]); ok {
			all = append(all, p.For(subject))
		} else if cause := rows[i].MissingModule; cause != nil && rows[i].Node.GetUserAgentName() == "envoy" {
			all = append(all, diagnosis.ModuleMissing.Raise("the sidecar lacks its module: %s", cause.Error()).For(subject))
		}
		if rows[i].State == "" && e.Reports != nil && e.Reports.IsStalled(subject.String()) {
			all = append(all, diagnosis.ClientSlow.Raise("the sidecar has stopped sending its periodic reports").For(subject))
		}
	}
	for _, pod := range e.Bypasses.BypassingPods() { // a pod whose sidecar is down has no row
		for _, b := range e.bypassing(pod.String()) {
			all = append(all, b.problem().For(workloads.SubjectOf(pod)))
		}
	}
	return all
}

// unusedTime is how long a sidecar must be connected before the lack of calls is worth a note.
const unusedTime = 30 * time.Second

// UnusedSidecars returns a problem for each sidecar that has no purpose but its pod's calls, and has seen none. known has
// the problems that may already explain that.
func (e *Explainer) UnusedSidecars(rows []Proxy, known []diagnosis.Problem) (all []diagnosis.Problem) {
	callers := sync.OnceValue(func() map[string]*callstats.Sum {
		return callstats.Group([]callstats.Report{e.Reports.Report()}, func(r *callstats.Row) string { return r.Caller.String() })
	})
	for i := range rows {
		row := &rows[i]
		namespace, name, _ := strings.Cut(row.Identity.Pod, "/")
		pod := e.Store.Pod(namespace, name)
		isNeverRedirected := row.Calls.Connections != nil && *row.Calls.Connections == 0
		isIdle := row.Calls.State == CallsNone || row.Calls.State == CallsUnknown
		if pod == nil || !isNeverRedirected || !isIdle || row.TLS != "" || time.Since(row.Connected) < unusedTime {
			continue
		}
		view, isRunning := e.Directory.PodView(pod.UID)
		isServer := isRunning && len(view.GRPCPorts()) > 0
		isExplained := slices.ContainsFunc(known, func(p diagnosis.Problem) bool { return p.HasPod(row.Identity.Pod) })
		if isServer || isExplained {
			continue
		}
		subject := workloads.SubjectOf(&pod.Pod)
		workload := callstats.Party{Namespace: namespace, Workload: subject.Workload}.Stored().Stable()
		if sum := callers()[workload.String()]; sum == nil || sum.Minute == 0 {
			all = append(all, diagnosis.SidecarUnused.Raise("no connection has reached the sidecar").For(subject))
		}
	}
	return all
}

// subjectsOf returns the pod of each client. A client that only claims to be a pod with an authenticated client belongs
// to no namespace, so that its problems are not that pod's.
func subjectsOf(rows []Proxy) (subjects []diagnosis.Subject) {
	isAuthenticated := map[string]bool{}
	for i := range rows {
		isAuthenticated[rows[i].Identity.Pod] = true
	}
	for i := range rows {
		client := &rows[i].Client
		subject := diagnosis.Pod(podOf(client))
		if client.Identity.Pod == "" && isAuthenticated[client.ID] {
			subject = diagnosis.Subject{Pod: client.ID + " (unauthenticated)"}
		}
		subjects = append(subjects, subject)
	}
	return subjects
}

// problemsOfPod returns the problems of a pod ("namespace/name"), without subjects, which would name other pods.
func problemsOfPod(all []diagnosis.Problem, pod string) []diagnosis.Problem {
	own := diagnosis.Filter(all, func(p diagnosis.Problem) bool { return p.HasPod(pod) })
	for i := range own {
		own[i] = own[i].For()
	}
	return own
}

// addProblems adds the problems of a pod ("namespace/name"), and its earlier fallbacks. It omits the problems of the
// connections to a Service for which isRelevant is false.
func (e *Explainer) addProblems(out *Explanation, pod string, isRelevant func(service string) bool) {
	for _, p := range problemsOfPod(e.Problems(), pod) {
		if p.Service != "" && !isRelevant(p.Service) {
			continue
		}
		says, advice := joinReason(relayed(p.Detail), quoted(p.Quote)), plain(p.Advice())
		short := out.add(topic{label: p.Label()}, "%s; %s", says, advice)
		if p.NeedsAttention() {
			short.shorten(says).suggest(advice)
		} else {
			short.as(info)
		}
	}
	for _, note := range e.Fallbacks(pod).Notes() {
		out.add(aboutFallback, "%s", plain(note))
	}
}

// addFailingConnections makes the verdict lead with the caller's failing connections to the Service.
func (c *call) addFailingConnections() {
	if !c.isDirect || c.Failing != "" {
		return
	}
	for _, p := range problemsOfPod(c.Problems(), c.From) {
		if p.Is(diagnosis.ConnectionsFailing) && p.Service == c.service.String() {
			c.Failing = p.Detail
			c.isTargetFailing = true
		}
	}
}
