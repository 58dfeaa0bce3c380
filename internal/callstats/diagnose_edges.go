package callstats

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

// Edge is a pair of a calling workload and a [Row.QualifiedCalleeName], as on the map.
type Edge struct {
	Caller Party
	Callee string
}

func edgeOfRow(r *Row) Edge {
	caller := Party{Namespace: r.Caller.Namespace, Workload: r.Caller.Workload, Hidden: r.Caller.Hidden}
	return Edge{caller, r.QualifiedCalleeName()}
}

// Has reports whether an individual call belongs to the edge.
func (e Edge) Has(c *Call) bool {
	row := Row{Caller: c.Caller, Callee: c.Callee, Service: c.Service, Method: c.Method}
	callees := []string{row.QualifiedCalleeName()}
	isHTTP := strings.Contains(c.Method, " ")
	if !isHTTP && strings.Count(c.Method, "/") != 1 { // counters omit the destination if the path names no method
		unknown := Row{Caller: c.Caller, Method: MethodOther}
		callees = append(callees, unknown.QualifiedCalleeName())
	}
	return c.Caller.Stable().String() == e.Caller.String() && slices.Contains(callees, e.Callee)
}

// Explainer adds the cause to the problem of an edge's calls with an outcome.
type Explainer func(p diagnosis.Problem, e Edge, o Outcome) diagnosis.Problem

// diagnoseEdges judges each edge, those with the most failures first.
func diagnoseEdges(reports []Report, explain Explainer) (problems []diagnosis.Problem) {
	sums, unary := Group(reports, edgeOfRow), edgesWithCanceledUnaryCalls(reports)
	byFailures := func(a, b Edge) int { return cmp.Compare(sums[b].Failed, sums[a].Failed) }
	for _, e := range slices.SortedFunc(maps.Keys(sums), byFailures) {
		sum := sums[e]
		if failed := sum.Failed - sum.Rejected(Shed) - sum.Rejected(RateLimited); AreFailing(failed, sum.Completed()) {
			p, frequent := describeFailing(e, sum)
			hasJustStopped := failed >= minFailingCalls && sum.outage() >= minOutage
			if !areNearlyAll(failed, sum.Completed()) && !hasJustStopped {
				p = p.Partly()
			}
			problems = append(problems, explain(p, e, frequent))
		} else if p, frequent, found := describeNotOK(e, sum, unary[e]); found {
			problems = append(problems, explain(p, e, frequent))
		}
	}
	return problems
}

// minOutage is the time without a success from which it is worth stating. Failures can be counted two flushes later than
// the successes of the same time.
const minOutage = 3 * FlushInterval

// describeFailing returns the problem of a failing edge, and its most frequent failure apart from overload protection.
func describeFailing(e Edge, sum *Sum) (diagnosis.Problem, Outcome) {
	frequent := sum.Outcomes[slices.IndexFunc(sum.Outcomes, func(o Outcome) bool {
		code := o.Why().Code
		return o.IsFailure() && code != ReasonShed && code != ReasonRateLimited
	})]
	status := "with " + frequent.Status
	if frequent.Minute < sum.Failed {
		status = fmt.Sprintf("%d of them %s", frequent.Minute, status)
	}
	if why := frequent.Why(); why.Code != "" {
		status += " (" + why.String() + ")"
	}
	if outage := sum.outage(); outage >= minOutage {
		status += ", and none has succeeded for " + outage.Round(FlushInterval).String()
	}
	return diagnosis.CallsFailing.Raise("%d of %s from %s to %s failed in the last minute, %s",
		sum.Failed, format.Plural(int(sum.Completed()), "call"), e.Caller, e.Callee, status), frequent
}

// areNearlyAll reports whether some calls or connections are enough to stand for all of them.
func areNearlyAll(some, total uint64) bool {
	return some >= minFailingCalls && float64(some) >= 0.95*float64(total)
}

// describeNotOK returns a note and the most frequent outcome if nearly all calls end with an error that is not a failure.
// Canceling is the normal way to end a stream, so it counts only if hasCanceledUnary is set.
func describeNotOK(e Edge, sum *Sum, hasCanceledUnary bool) (p diagnosis.Problem, frequent Outcome, found bool) {
	var calls uint64
	var statuses []string
	for _, o := range sum.Outcomes {
		single := Call{Status: o.Status}
		single.SetReason(o.Why())
		isError := single.Failed() || o.Verdict() == VerdictCanceled && hasCanceledUnary
		if o.Minute == 0 || !isError || o.IsFailure() {
			continue
		}
		if calls == 0 {
			frequent = o
		}
		calls += o.Minute
		if !slices.Contains(statuses, o.Status) {
			statuses = append(statuses, o.Status)
		}
	}
	if !areNearlyAll(calls, sum.Minute) {
		return p, frequent, false
	}
	return diagnosis.CallsNotOK.Raise("%d of %s from %s to %s ended with %s in the last minute",
		calls, format.Plural(int(sum.Minute), "call"), e.Caller, e.Callee, strings.Join(statuses, " or ")), frequent, true
}

// edgesWithCanceledUnaryCalls relies on the latencies, which exclude streams.
func edgesWithCanceledUnaryCalls(reports []Report) map[Edge]bool {
	edges := map[Edge]bool{}
	isCanceled := func(o Outcome) bool { return o.Minute > 0 && o.Verdict() == VerdictCanceled }
	for i := range reports {
		for j := range reports[i].Rows {
			if r := &reports[i].Rows[j]; r.Latency.Count() > 0 && slices.ContainsFunc(r.Outcomes, isCanceled) {
				edges[edgeOfRow(r)] = true
			}
		}
	}
	return edges
}

// outage returns for how long calls have failed since the last success. It is 0 if no call has succeeded
// in the last minute.
func (s *Sum) outage() time.Duration {
	if s.lastSuccess.IsZero() {
		return 0
	}
	return max(s.LastFailure.Sub(s.lastSuccess), 0)
}

// overloadProtections are the rejections that raise [diagnosis.CallsRejected].
var overloadProtections = []struct{ name, verb, annotation string }{
	{Shed, "shed because of overload", annotations.LoadShedding},
	{RateLimited, "rate limited", annotations.RateLimits},
}

// diagnoseRejections returns a problem for each callee, and explains the calls of the caller with the most rejections.
func diagnoseRejections(reports []Report, explain Explainer) (problems []diagnosis.Problem) {
	edges := Group(reports, edgeOfRow)
	for callee, sum := range Group(reports, (*Row).QualifiedCalleeName) {
		var counts []string
		var worst Edge
		var frequent Outcome
		for _, protection := range overloadProtections {
			rejected := sum.Rejected(protection.name)
			if rejected == 0 {
				continue
			}
			var callers []string
			for e, ofEdge := range edges {
				i := slices.IndexFunc(ofEdge.Outcomes, func(o Outcome) bool {
					return o.Minute > 0 && o.Why().Code == ReasonOf(protection.name)
				})
				if e.Callee != callee || i < 0 {
					continue
				}
				callers = append(callers, e.Caller.String())
				if ofEdge.Outcomes[i].Minute > frequent.Minute {
					worst, frequent = e, ofEdge.Outcomes[i]
				}
			}
			slices.Sort(callers)
			counts = append(counts, fmt.Sprintf("%s %s (%s; from %s)",
				format.Plural(int(rejected), "call"), protection.verb, protection.annotation, format.Abbreviate(callers)))
		}
		if len(counts) == 0 {
			continue
		}
		if others := sum.Failed - sum.Rejected(Shed) - sum.Rejected(RateLimited); others > 0 {
			counts = append(counts, format.Plural(int(others), "other failure"))
		}
		p := diagnosis.CallsRejected.Raise("%s: %s", callee, strings.Join(counts, ", "))
		problems = append(problems, explain(p, worst, frequent))
	}
	return problems
}
