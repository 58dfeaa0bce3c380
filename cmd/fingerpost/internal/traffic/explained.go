package traffic

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

// AddReports adds call metrics to the explanation of a pod, workload or service. An agent knows only its own sidecars,
// so for a cluster the "reported" fact is replaced with the calls from all nodes, and the verdict leads with their
// failures. It also adds the subject's problems and its pods' weights.
// It returns the highlights of the added facts.
func AddReports(
	ctx context.Context, src *agentclient.Source, kind string, query url.Values, e *agent.Explanation,
) (highlights []adminapi.Highlight) {
	reports, err := getReports(ctx, src)
	if err != nil {
		return nil
	}
	s := subject{kind: kind, name: query.Get("name"), only: query.Get("only")}
	if src.IsCluster() {
		if kind == "pod" {
			s.findRevision(ctx, src)
		}
		failed := findFailed(ctx, src, &s)
		s.isPartial = src.IsPartial()
		text := s.describe(reports, failed)
		setReported(e, text)
		highlights = append(highlights, adminapi.Highlight{What: "reported", Says: text})
		// The agent has judged only its own node. Keep its summary if the reports may lack those calls.
		coversAllCalls := !s.isPartial && s.sumCalls(reports).Minute > 0
		if summary := s.summarizeFailures(reports, failed); summary != "" || coversAllCalls {
			e.SetFailing(summary)
		}
	}
	// Weights are a supplement, so a failed request omits them.
	pools, _ := adminapi.Get[[]callstats.Pool](ctx, src.WithWarnings(nil), adminapi.Pools, nil)
	pods := slices.DeleteFunc(callstats.SumPods(pools), func(p callstats.PodSum) bool { return !s.hasPod(&p) })
	for _, p := range s.problems(reports, pods) {
		h := adminapi.HighlightOf(p)
		if kind == "pod" && p.Is(diagnosis.PlaintextRejected) && slices.ContainsFunc(e.Facts, func(f agent.Fact) bool { return f.What == h.What }) {
			continue // the pod's own agent has reported it
		}
		highlights = append(highlights, h)
		if !p.Is(diagnosis.PodImpaired) { // among the weights
			e.Facts = append(e.Facts, agent.Fact{What: h.What, Says: h.Says})
		}
	}
	e.Facts = append(e.Facts, describeWeights(pods)...)
	return highlights
}

// problems returns the problems of the calls to the subject and of its pods. For a pod, the agent has added its own.
func (s *subject) problems(reports []callstats.Report, pods []callstats.PodSum) []diagnosis.Problem {
	calls := diagnosis.Filter(callstats.DiagnoseCalls(keepRows(reports, s.isCalled)), func(p diagnosis.Problem) bool {
		return !p.Is(diagnosis.CallsFailing) // the verdict has it
	})
	reported := diagnosis.Filter(callstats.ReportedProblems(reports), func(p diagnosis.Problem) bool {
		switch s.kind {
		case "service":
			return p.Service == s.name
		case "workload":
			return slices.ContainsFunc(p.Subjects, func(of diagnosis.Subject) bool {
				return isWorkload(callstats.Party{Namespace: of.Namespace, Workload: of.Workload}, s.name)
			})
		}
		return p.Is(diagnosis.PlaintextRejected) && p.HasPod(s.name) // only the server's agent knows it
	})
	return diagnosis.Merge(slices.Concat(calls, reported, callstats.DiagnosePods(pods)))
}

// maxWeights is the maximum number of "weight" facts for a subject's pods.
const maxWeights = 10

// describeWeights returns a fact for each pod that is not demoted and each of its destinations, reduced weights first.
func describeWeights(pods []callstats.PodSum) (facts []agent.Fact) {
	pods = slices.DeleteFunc(pods, func(p callstats.PodSum) bool { return len(p.Weights) == 0 || len(p.Demotions) > 0 })
	slices.SortStableFunc(pods, func(a, b callstats.PodSum) int { return a.Weights[0].Compare(b.Weights[0].Weight) })
	for i := range pods {
		if i == maxWeights {
			return append(facts, agent.Fact{What: "weight", Says: "for the other pods, see fingerpost top --by pod"})
		}
		facts = append(facts, agent.Fact{What: "weight", Says: pods[i].DescribeNamedWeight()})
	}
	return facts
}

// setReported replaces all "reported" facts with a single fact, at the position of the first.
func setReported(e *agent.Explanation, text string) {
	isReported := func(f agent.Fact) bool { return f.What == "reported" }
	i := slices.IndexFunc(e.Facts, isReported)
	if i < 0 {
		i = len(e.Facts)
	}
	e.Facts = slices.Insert(slices.DeleteFunc(e.Facts, isReported), i, agent.Fact{What: "reported", Says: text})
}

// subject is the object of an explanation.
type subject struct {
	kind string // pod, workload or service
	name string // NAMESPACE/NAME, NAMESPACE/KIND/NAME (workloads only), or a gRPC service name
	only string // limits a gRPC service to one namespace; empty for all

	revision  string // name of a pod's owner
	pods      int    // number of that owner's pods
	isPartial bool   // the reports lack a node
}

// findRevision looks up a pod's owner, because call metrics are aggregated by revision.
func (s *subject) findRevision(ctx context.Context, src *agentclient.Source) {
	owners, err := adminapi.Get[[]agent.OwnerView](ctx, src, adminapi.Owners, adminapi.WithUnready())
	if err != nil {
		return
	}
	for _, o := range owners {
		if slices.Contains(o.Pods, s.name) {
			s.revision = agentclient.WithoutKind(o.Name)
			s.pods = len(o.Pods)
		}
	}
}

// findFailed returns the calls to a pod that failed in the last minute.
func findFailed(ctx context.Context, src *agentclient.Source, s *subject) []callstats.Call {
	if s.kind != "pod" {
		return nil
	}
	query := callstats.RecentQuery{Since: time.Minute, Failed: true, Pod: s.name}
	recent, err := adminapi.Get[[]callstats.Call](ctx, src, adminapi.RecentCalls, query.Values())
	if err != nil {
		return nil
	}
	return slices.DeleteFunc(recent, func(c callstats.Call) bool {
		return c.Callee.Namespace+"/"+c.Callee.Pod != s.name || !c.IsFailure()
	})
}

// isCalled reports whether the subject is the row's callee.
func (s *subject) isCalled(r *callstats.Row) bool {
	switch s.kind {
	case "pod":
		namespace, _, _ := strings.Cut(s.name, "/")
		return s.revision != "" && r.Callee.Namespace == namespace && r.Callee.Revision == s.revision
	case "workload":
		return isWorkload(r.Callee, s.name)
	}
	isShown := s.only == "" || slices.Contains([]string{r.Caller.Namespace, r.Callee.Namespace}, s.only) || strings.HasPrefix(r.Service, s.only+"/")
	return isShown && (r.Service == s.name || strings.HasPrefix(r.Method, s.name+"/"))
}

// hasPod reports whether the subject is the pod, its workload or its destination.
func (s *subject) hasPod(p *callstats.PodSum) bool {
	switch s.kind {
	case "pod":
		return p.Name() == s.name
	case "workload":
		return isWorkload(p.Callee, s.name)
	}
	return p.Service == s.name || p.GRPCService == s.name && (s.only == "" || p.Callee.Namespace == s.only)
}

func isWorkload(p callstats.Party, name string) bool {
	s := side{p.Namespace, workloadNames(p)}
	return s.isNamed(name, "")
}

// describe summarizes the last minute's calls to the subject. failed holds the individual failed calls to a pod.
func (s *subject) describe(reports []callstats.Report, failed []callstats.Call) string {
	silent := 0
	for _, r := range reports {
		silent += len(r.Silent)
	}
	sum := s.sumCalls(reports)
	what := "this " + s.kind
	if s.kind == "pod" {
		what = "pods of " + cmp.Or(s.revision, "its revision")
	}
	text := "no calls to " + what + " in the last minute"
	if sum.Minute > 0 {
		text = fmt.Sprintf("%s to %s in the last minute", format.Plural(int(sum.Minute), "call"), what)
		if rate, isKnown := sum.SuccessRate(); isKnown {
			text += ", " + formatShare(rate) + " successful"
		}
		if others, _ := describeOutcomes(sum.Outcomes); others != "" {
			text += "; not OK: " + others
		}
	}
	if len(failed) > 0 {
		last := &failed[len(failed)-1]
		count := format.Plural(len(failed), "call")
		if len(failed) >= callstats.MaxRecent {
			count = "at least " + count
		}
		if uint64(len(failed)) > sum.Failed {
			text += " (as of up to 10s ago)" // individual calls are ahead of the counters
		}
		text += fmt.Sprintf("; %s to this pod failed, most recently with %s",
			count, strings.TrimSpace(last.Status+" "+describeReason(last)))
	}
	if s.isPartial {
		return text + "; INCOMPLETE: some agents did not respond"
	}
	text += "; reported by sidecars on all nodes"
	if silent > 0 {
		text += fmt.Sprintf(", except for %s; see fingerpost calls", format.Plural(silent, "client"))
	}
	return text
}

// sumCalls totals the calls to the subject or, for a pod, to its revision.
func (s *subject) sumCalls(reports []callstats.Report) *callstats.Sum {
	return cmp.Or(callstats.Group(reports, s.isCalled)[true], &callstats.Sum{})
}

// summarizeFailures returns the summary that opens the verdict, or "" unless the calls to the subject are failing. A pod
// is judged by its own failed calls, because call metrics cover its whole revision.
func (s *subject) summarizeFailures(reports []callstats.Report, failed []callstats.Call) string {
	var count string
	var statuses []string
	sum := s.sumCalls(reports)
	isComplete := len(failed) < callstats.MaxRecent
	switch {
	case s.kind == "pod" && sum.IsPodFailing(len(failed), s.pods, isComplete):
		count = format.Plural(len(failed), "call")
		if !isComplete {
			count = "at least " + count
		}
		for i := range failed {
			statuses = append(statuses, callstats.QualifiedStatus(failed[i].Status, failed[i].Why()))
		}
	case s.kind != "pod" && sum.IsFailing():
		count = fmt.Sprintf("%d of %s", sum.Failed, format.Plural(int(sum.Minute), "call"))
		for _, o := range sum.Outcomes {
			if o.Minute > 0 && o.IsFailure() {
				statuses = append(statuses, callstats.QualifiedStatus(o.Status, o.Why()))
			}
		}
	default:
		return ""
	}
	slices.Sort(statuses)
	return fmt.Sprintf("%s to this %s in the last minute failed with %s",
		count, s.kind, strings.Join(slices.Compact(statuses), " or "))
}
