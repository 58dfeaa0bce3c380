//go:build linux

package explain

import (
	"github.com/fingerpost/fingerpost/agent/internal/workloads"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

// ProblemsOf returns the problems that follow from a row of [Explainer.Proxies], with the client's pod as their subject.
func (e *Explainer) ProblemsOf(row *Proxy) []diagnosis.Problem {
	subject := diagnosis.Pod(podOf(&row.Client))
	if pod := e.Store.Pod(subject.Namespace, subject.Pod); pod != nil {
		subject = workloads.SubjectOf(&pod.Pod)
	}
	problems := row.Diagnose()
	for i := range problems {
		problems[i] = problems[i].For(subject)
	}
	return problems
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
