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
	"github.com/fingerpost/fingerpost/internal/format"
)

// AddReports adds call metrics to the explanation of a pod, workload or service. An agent knows only its own sidecars,
// so for a cluster the "reported" fact is replaced with the calls from all nodes, and the verdict leads with their
// failures. For a workload, it also adds the revisions whose failure rate is significantly higher than the rest.
// The pods' weights are added for every subject. It returns the highlights of the added facts.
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
	for _, text := range s.describeRevisions(reports) {
		e.Facts = append(e.Facts, agent.Fact{What: "failures", Says: text})
		highlights = append(highlights, adminapi.Highlight{
			What:      "failures",
			Says:      text,
			IsWarning: true,
			Next:      "check the logs of the failing revision, or roll it back",
		})
	}
	if h, found := s.warnOfFallbacks(reports); found {
		e.Facts, highlights = append(e.Facts, agent.Fact{What: h.What, Says: h.Says}), append(highlights, h)
	}
	// Weights are a supplement, and older agents serve no pools.
	pools, _ := adminapi.Get[[]callstats.Pool](ctx, src.WithWarnings(nil), adminapi.Pools, nil)
	facts, warnings := s.describeWeights(callstats.SumPods(pools))
	e.Facts = append(e.Facts, facts...)
	return append(highlights, warnings...)
}

// maxWeights is the maximum number of "weight" facts for a subject's pods.
const maxWeights = 10

// describeWeights returns a fact for each of the subject's pods and their destinations, reduced weights first, and a
// warning for each pod that is slow or fails.
func (s *subject) describeWeights(pods []callstats.PodSum) (facts []agent.Fact, warnings []adminapi.Highlight) {
	warn := func(f agent.Fact) {
		warnings = append(warnings,
			adminapi.Highlight{What: f.What, Says: f.Says, IsWarning: true, Next: adminapi.CheckWeightedPod})
	}
	pods = slices.DeleteFunc(pods, func(p callstats.PodSum) bool { return !s.hasPod(&p) || len(p.Weights) == 0 })
	slices.SortStableFunc(pods, func(a, b callstats.PodSum) int { return a.Weights[0].Compare(b.Weights[0].Weight) })
	var demoted, others []agent.Fact
	for _, p := range pods {
		if len(p.Demotions) > 0 {
			demoted = append(demoted, agent.Fact{What: "demoted", Says: p.DescribeDemotion()})
			warn(demoted[len(demoted)-1])
			continue
		}
		name := p.Name()
		if p.Destination != "" {
			name += " for calls to " + p.Destination
		}
		others = append(others, agent.Fact{What: "weight", Says: name + ": " + p.DescribeWeight()})
		if p.Weights[0].IsImpaired() {
			warn(others[len(others)-1])
		}
	}
	if len(others) > maxWeights {
		others = append(others[:maxWeights], agent.Fact{What: "weight", Says: "for the other pods, see fingerpost top --by pod"})
	}
	return append(demoted, others...), warnings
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
		text = fmt.Sprintf("%s to %s in the last minute, %s successful", format.Plural(int(sum.Minute), "call"), what, formatShare(sum.SuccessRate()))
		if others, _ := describeOutcomes(sum.Outcomes); others != "" {
			text += "; not OK: " + others
		}
	}
	if len(failed) > 0 {
		last := &failed[len(failed)-1]
		text += fmt.Sprintf("; %s to this pod failed, most recently with %s",
			format.Plural(len(failed), "call"), strings.TrimSpace(last.Status+" "+describeReason(last)))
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

// describeRevisions describes the workload's revisions whose failure rate is significantly higher than the others'.
func (s *subject) describeRevisions(reports []callstats.Report) []string {
	var lines []string
	if s.kind == "workload" {
		for _, w := range callstats.WorseRevisions(reports) {
			if isWorkload(w.Workload, s.name) {
				lines = append(lines, w.String())
			}
		}
	}
	return lines
}
