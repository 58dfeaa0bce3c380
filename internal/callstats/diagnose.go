package callstats

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

// ReportedProblems returns the problems that the agents have sent with their reports. Of the agents' own problems, it
// returns only the failures, which can affect any call.
func ReportedProblems(reports []Report) []diagnosis.Problem {
	var all []diagnosis.Problem
	for i := range reports {
		all = append(all, diagnosis.OnNode(reports[i].Agent, reports[i].Problems)...)
	}
	return diagnosis.Merge(diagnosis.Filter(all, func(p diagnosis.Problem) bool {
		return p.Scope != diagnosis.OfAgent || p.IsFailure()
	}))
}

// DiagnoseCalls returns the problems in the last minute's calls. No agent raises them, because they depend on the calls
// from all nodes.
func DiagnoseCalls(reports []Report) []diagnosis.Problem { return DiagnoseCallsWith(reports, nil) }

// DiagnoseCallsWith is like [DiagnoseCalls]. It passes failing calls to explain, most failures first, unless that is nil.
func DiagnoseCallsWith(reports []Report, explain Explainer) []diagnosis.Problem {
	if explain == nil {
		explain = func(p diagnosis.Problem, _ Edge, _ Outcome) diagnosis.Problem { return p }
	}
	all := slices.Concat(diagnoseEdges(reports, explain), diagnoseRejections(reports, explain), diagnoseFallbacks(reports))
	for _, w := range WorseRevisions(reports) {
		all = append(all, diagnosis.RevisionFailing.Raise("%s", w))
	}
	return diagnosis.Merge(all)
}

// CalleeName returns the called workload, or else the best available name of the destination.
func (r *Row) CalleeName() string {
	if r.Callee.Workload != "" {
		return r.Callee.Workload
	}
	if _, name, isService := strings.Cut(r.Service, "/"); isService {
		return "Service/" + name
	}
	if service, _, isGRPC := strings.Cut(r.Method, "/"); isGRPC && service != "" {
		return service
	}
	return "unknown"
}

// CalleeNamespace returns the namespace of the called workload. If the calls reached no endpoint, it is the Service's,
// or else the caller's.
func (r *Row) CalleeNamespace() string {
	if r.Callee.Hidden {
		return r.Callee.String()
	}
	ofService, _, _ := strings.Cut(r.Service, "/")
	return cmp.Or(r.Callee.Namespace, ofService, r.Caller.Namespace)
}

// QualifiedCalleeName returns the callee's namespace and name.
func (r *Row) QualifiedCalleeName() string { return r.CalleeNamespace() + "/" + r.CalleeName() }

// fallbackCalls counts the calls that the ClusterIP fallback served, by destination.
type fallbackCalls map[string]uint64

func (f fallbackCalls) add(r *Row, calls uint64) {
	if calls > 0 {
		f[cmp.Or(r.Service, r.Callee.String())] += calls
	}
}

// String returns a phrase such as "3 calls to shop/cart".
func (f fallbackCalls) String() string {
	total := 0
	for _, calls := range f {
		total += int(calls)
	}
	return format.Plural(total, "call") + " to " + format.Abbreviate(slices.Sorted(maps.Keys(f)))
}

// fallbackRecovery is how long a caller must have reached the pods again for its fallbacks to be over. Ejections outlast
// a repair by up to a minute, so waiting for the calls to age out would keep the warning for two.
const fallbackRecovery = 4 * FlushInterval

// flow is a caller's calls to a Service.
type flow struct {
	caller  Party
	service string
}

func flowOf(r *Row) flow { return flow{r.Caller, r.Service} }

// lastBalancedCalls returns when the calls of each flow last succeeded at a known pod.
func lastBalancedCalls(report *Report) map[flow]time.Time {
	last := map[flow]time.Time{}
	for i := range report.Rows {
		r := &report.Rows[i]
		if r.Callee.Revision != "" && r.LastSuccess.After(last[flowOf(r)]) {
			last[flowOf(r)] = r.LastSuccess
		}
	}
	return last
}

// diagnoseFallbacks reports calls that succeed, so that no figure shows them.
func diagnoseFallbacks(reports []Report) (problems []diagnosis.Problem) {
	plaintext, others := fallbackCalls{}, fallbackCalls{}
	for i := range reports {
		balanced := lastBalancedCalls(&reports[i])
		for _, r := range reports[i].Rows {
			hasRecovered := balanced[flowOf(&r)].Sub(r.LastSuccess) >= fallbackRecovery
			switch {
			case hasRecovered:
			case r.PlaintextFallbacks > 0:
				plaintext.add(&r, r.PlaintextFallbacks)
			default:
				others.add(&r, r.ClusterIPFallbacks)
			}
		}
		for _, r := range reports[i].Proxyless {
			others.add(r.Ends(), r.ClusterIPFallbacks)
		}
	}
	if len(plaintext) > 0 {
		problems = append(problems,
			diagnosis.PlaintextFallback.Raise("%s fell back from mTLS to plaintext in the last minute", plaintext))
	}
	if len(others) > 0 {
		problems = append(problems,
			diagnosis.ClusterIPFallback.Raise("%s fell back to the ClusterIP in the last minute, without load balancing", others))
	}
	return problems
}

// DiagnosePods returns a problem for each pod whose latency or failures keep its weight low.
func DiagnosePods(pods []PodSum) (problems []diagnosis.Problem) {
	for i := range pods {
		p := &pods[i]
		switch {
		case len(p.Demotions) > 0:
			problems = append(problems, diagnosis.PodDemoted.Raise("%s", p.DescribeDemotion()))
		case slices.ContainsFunc(p.Weights, PoolWeight.NeedsAttention):
			problems = append(problems, diagnosis.PodImpaired.Raise("%s", p.DescribeNamedWeight()))
		}
	}
	return problems
}

// IsFailing reports whether an agent has found that the connections keep failing, or else applies [AreFailing] to those
// that sidecars have counted in the last minute.
func (c *ConnectionSum) IsFailing() bool {
	return c.Diagnosed || AreFailing(c.countFailed())
}

// countFailed returns how many of the last minute's connections failed, and how many there were.
func (c *ConnectionSum) countFailed() (failed, total uint64) {
	for _, reason := range []string{ConnectionDenied, ConnectionRefused, ConnectionNoEndpoint, ConnectionUnreachable} {
		failed += c.Failed[reason].Minute
	}
	return failed, c.Opened.Minute + failed
}

// DiagnoseConnections returns the problems of tunneled and passed-through connections that no agent has raised.
func DiagnoseConnections(sums []ConnectionSum) (problems []diagnosis.Problem) {
	for _, c := range sums {
		if c.IsFailing() && !c.Diagnosed {
			to := &Row{Caller: c.Caller, Callee: c.Callee, Service: c.Service}
			p := diagnosis.ConnectionsFailing.Raise("connections from %s to port %d of %s failed in the last minute: %s",
				c.Caller, c.Port, to.QualifiedCalleeName(), c.DescribeFailures())
			if !areNearlyAll(c.countFailed()) {
				p = p.Partly()
			}
			problems = append(problems, p)
		}
	}
	return problems
}

const (
	// A rollout or one lost connection can fail a few calls of a healthy destination.
	minFailingCalls = 5
	// minFailingShare is about the share at which the chart's FingerpostCallsFail alerts fire.
	minFailingShare = 0.01
)

// AreFailing reports whether so many of the last minute's calls or connections failed that a view should lead with
// them. Fewer failures are a plain fact. total may be less than failed, because counters lag behind individual calls.
func AreFailing(failed, total uint64) bool {
	share := float64(failed) / float64(max(total, failed, 1))
	if failed < minFailingCalls {
		return failed > 1 && share > 0.5 // a rarely called destination can be down, too
	}
	return IsFailingShare(share)
}

// IsFailingShare is the part of [AreFailing] that applies to a predicted fraction of calls, which has no count.
func IsFailingShare(share float64) bool { return share >= minFailingShare }

// IsFailing applies [AreFailing] to the sum.
func (s *Sum) IsFailing() bool { return AreFailing(s.Failed, s.Completed()) }

// IsPodFailing applies [AreFailing] to one of the pods whose calls the sum covers. Counters do not name pods, so it
// compares the pod's individual failed calls with an equal share of all calls. complete is false if more may have failed.
func (s *Sum) IsPodFailing(failed, pods int, complete bool) bool {
	n := uint64(failed)
	if !complete && n >= minFailingCalls {
		n = max(n, s.Failed)
	}
	return AreFailing(n, s.Minute/uint64(max(pods, 1)))
}
