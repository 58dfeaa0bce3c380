package traffic

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// byPod is the value of --by whose rows come from pools rather than from reports.
const byPod = "pod"

// podFigures holds the fields of a [topRow] that only pods have.
type podFigures struct {
	Destination  string                   `json:"destination"`             // see [callstats.Pool.Destination]
	Share        float64                  `json:"share"`                   // from 0 to 1
	Nodes        int                      `json:"nodes"`                   // number of nodes whose sidecars can call the pod
	RejectedRate float64                  `json:"rejected_rate,omitempty"` // from 0 to 1; see [callstats.PoolPod.Rejected]
	Weights      []callstats.PoolWeight   `json:"weights,omitempty"`
	Demotions    []callstats.PoolDemotion `json:"demotions,omitempty"`

	weight, reason, details string // cells of the table
}

// poolConditions explains why a destination with calls has no pool.
const poolConditions = "agents measure pods only for destinations with adaptive load balancing and at least two pods, " +
	"and only from proxyless clients and sidecars with a current bootstrap, " +
	"which must be authenticated if --identity is set; " +
	"see fingerpost explain call"

// loadPods fetches the pools, and sets the rows to one row per pod and destination.
func (a *topResult) loadPods(ctx context.Context, src *agentclient.Source, args []string) error {
	pools, err := adminapi.Get[[]callstats.Pool](ctx, src, adminapi.Pools, nil)
	if err != nil {
		return err
	}
	m := newMatcher(src.Namespace, args)
	pods := selectPods(callstats.SumPodsWithDeparted(pools), a.all, m)
	const problem = "no per-pod metrics"
	missing := m.missing(problem)
	if a.missing == nil && missing != nil { // the arguments name destinations that have calls, so they are no typos
		m.known = nil
		missing = fmt.Errorf("%w: %s", m.missing(problem), poolConditions)
	}
	a.rows, a.missing = []topRow{}, missing
	for i := range pods {
		a.rows = append(a.rows, newPodRow(&pods[i]))
	}
	a.problems = append(a.problems, callstats.DiagnosePods(pods)...)
	a.podNotes = append(a.podNotes, describeFailingWithoutPods(a.selected, pods)...)
	if len(pods) > 0 {
		a.podNotes = append(a.podNotes, "per-pod figures are estimates from sampled calls, without the ClusterIP fallback and destinations with one pod")
	}
	return nil
}

// describeFailingWithoutPods returns a note for each destination that fails but has no row, for example because it has one pod.
// It also reports rejected calls, which count against no pod.
func describeFailingWithoutPods(reports []callstats.Report, pods []callstats.PodSum) (notes []string) {
	sums := callstats.Group(reports, (*callstats.Row).QualifiedCalleeName)
	for i := range pods {
		name := (&callstats.Row{Callee: pods[i].Callee, Service: pods[i].Service}).QualifiedCalleeName()
		if sum := sums[name]; sum != nil {
			rejected := slices.DeleteFunc(sum.Outcomes, func(o callstats.Outcome) bool { return !o.IsRejected() })
			if text, _ := describeOutcomes(rejected); text != "" {
				notes = append(notes, fmt.Sprintf("%s has failures that count against no pod: %s", name, text))
			}
		}
		delete(sums, name)
	}
	for name, sum := range sums {
		if sum.IsFailing() {
			failures, _ := describeOutcomes(sum.Outcomes)
			notes = append(notes, fmt.Sprintf("%s is failing but has no per-pod metrics: %s, %s",
				name, describeSuccess(sum), failures))
		}
	}
	slices.Sort(notes)
	return notes
}

// getDemoted returns the demoted pods, without warnings about agents that are too old.
func getDemoted(ctx context.Context, src *agentclient.Source) []callstats.PodSum {
	return adminapi.GetDemoted(ctx, src.WithWarnings(nil))
}

// selectPods returns the pods that match. Pools have no methods, so the reports determine which methods select a pod.
func selectPods(pods []callstats.PodSum, reports []callstats.Report, m *matcher) []callstats.PodSum {
	type callee struct{ namespace, revision, service string }
	methods := map[callee][]string{}
	for i := range reports {
		for _, r := range reports[i].Rows {
			k := callee{r.Callee.Namespace, r.Callee.Revision, r.Service}
			if !slices.Contains(methods[k], r.Method) {
				methods[k] = append(methods[k], r.Method)
			}
		}
	}
	return slices.DeleteFunc(pods, func(p callstats.PodSum) bool {
		s := podSide(&p)
		for _, method := range methods[callee{p.Callee.Namespace, p.Callee.Revision, p.Service}] {
			s.names = append(s.names, methodNames(method)...)
		}
		return !m.matches(s)
	})
}

// podSide returns a pod as the callee of its destination.
func podSide(p *callstats.PodSum) side {
	s := calleeOf(&callstats.Row{Callee: p.Callee, Service: p.Service})
	s.names = append(s.names, podName(p))
	if p.GRPCService != "" {
		s.names = append(s.names, serviceNames(p.GRPCService)...)
	}
	return s
}

func podName(p *callstats.PodSum) string { return cmp.Or(p.Callee.Pod, p.Address, "unknown") }

var absenceDetails = map[callstats.Absence]string{
	callstats.AbsenceUnready:     "not ready; it gets new calls only if no pod is ready",
	callstats.AbsenceTerminating: "being deleted; it gets new calls only if no pod is ready",
	callstats.AbsenceUnlisted:    "not among the destination's reachable endpoints, but it still gets calls",
	callstats.AbsenceRemoved:     "deleted, unreachable or no longer selected; it had calls in the last minute",
}

func newPodRow(p *callstats.PodSum) topRow {
	row := topRow{
		Namespace: podSide(p).namespace,
		Name:      podName(p),
		Proxyless: p.Proxyless,
		figures:   figures{CallsPerSecond: p.PerSecond, Outcomes: []callstats.Outcome{}},
		podFigures: &podFigures{
			Destination: p.Destination,
			Share:       p.Share,
			Nodes:       len(p.Nodes),
			Weights:     p.Weights,
			Demotions:   p.Demotions,
			weight:      p.WeightRange(),
		},
	}
	row.setSuccess(p.SuccessRate())
	row.setLatency(&p.Latency)
	row.reason, row.details = p.WeightReason()
	if len(p.Nodes) == 0 && !p.Callee.Hidden {
		row.reason, row.details = string(p.Absence), absenceDetails[p.Absence]
	}
	if p.PerSecond > 0 {
		row.RejectedRate = p.RejectedPerSecond / p.PerSecond
	}
	return row
}

// podColumns surrounds the columns of the figures with the columns that only pods have.
func podColumns(figures []cli.Column[topRow]) []cli.Column[topRow] {
	before := []cli.Column[topRow]{
		{Head: "DESTINATION", Kind: cli.Name, Text: func(r *topRow) string { return cmp.Or(r.Destination, "-") }},
		{Head: "SHARE", Text: func(r *topRow) string { return fmt.Sprintf("%.1f%%", 100*r.Share) }},
	}
	after := []cli.Column[topRow]{
		{Head: "REJECTED", Kind: cli.IfAny, Text: func(r *topRow) string {
			if r.RejectedRate == 0 {
				return ""
			}
			return callstats.FormatPercent(r.RejectedRate)
		}},
		{Head: "WEIGHT", Text: func(r *topRow) string { return cmp.Or(r.weight, "-") }},
		{Head: "REASON", Text: func(r *topRow) string { return cmp.Or(r.reason, "-") }},
		{Head: "DETAILS", Kind: cli.WideIfAny, Text: func(r *topRow) string { return r.details }},
	}
	return slices.Concat(before, figures, after)
}
