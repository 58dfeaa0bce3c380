package preflight

import (
	"cmp"
	"context"
	"slices"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

// aboutCalls is the name of the check of the call metrics.
const aboutCalls = "calls"

// Calls reports the problems in the last minute's call metrics, and whether some are unavailable. It must run after
// [Agents] or [LocalAgent].
func Calls(ctx context.Context, r *Report, client adminapi.Client) {
	const means = "failing calls may be missing from this report"
	reports, err := adminapi.Get[[]callstats.Report](ctx, client, adminapi.Calls, nil)
	if err != nil {
		if r.has(aboutAgents) { // otherwise no agent is ready, which other findings report
			r.add(aboutCalls, Unknown, "failed to query the call metrics: "+format.OneLine(err), means)
		}
		return
	}
	if nodes := nodesWithoutReport(ctx, client, reports); len(nodes) > 0 {
		r.add(aboutCalls, Unknown, "failed to query the call metrics of "+format.Abbreviate(nodes), means)
	}
	for i := range reports {
		r.narrowCalls(&reports[i])
	}
	demoted := slices.DeleteFunc(adminapi.GetDemoted(ctx, client), func(p callstats.PodSum) bool {
		return !r.covers(p.Callee.Namespace)
	})
	r.addProblems(diagnosis.Merge(slices.Concat(
		callstats.DiagnoseCallsWith(reports, adminapi.NewFailureExplainer(ctx, client)),
		callstats.DiagnoseConnections(callstats.SumConnections(reports)),
		callstats.DiagnosePods(demoted))))
}

// nodesWithoutReport returns the nodes whose agents are ready, but have not responded.
func nodesWithoutReport(ctx context.Context, client adminapi.Client, reports []callstats.Report) (nodes []string) {
	cluster, isCluster := client.(*agents.View)
	if !isCluster {
		return nil
	}
	all, _ := cluster.Client.Agents(ctx) // the same request has just succeeded
	for _, a := range all {
		if a.Ready && !slices.ContainsFunc(reports, func(r callstats.Report) bool { return r.Agent == a.Node }) {
			nodes = append(nodes, a.Node)
		}
	}
	return nodes
}

func (r *Report) addProblems(problems []diagnosis.Problem) {
	for _, p := range problems {
		about := cmp.Or(p.Kind().Check, p.Code)
		if slices.Contains(checkedComponents, p.Component) {
			about = aboutComponent(p.Component)
		}
		r.AddProblem(about, p)
	}
}

// addProblem adds a problem as a finding. It omits the problem's command, because a finding's command must be safe to
// run, and marking a port is not. The result is valid until the next finding is added.
func (r *Report) addProblem(about string, p diagnosis.Problem) *Finding {
	state := Note
	if p.IsFailure() {
		state = Missing
	}
	f := r.add(about, state, p.Text(), p.Remedy)
	f.Code = p.Code
	f.Severity = p.Severity
	if inspect := r.inspectionOf(p); inspect != "" {
		f.Inspect = r.Shell.command(inspect)
	}
	return f
}

// inspectionOf returns the command that shows more about a problem, if there is one.
func (r *Report) inspectionOf(p diagnosis.Problem) template {
	switch {
	case p.Is(diagnosis.SidecarUndersized):
		return listEvents.with(p.Kind().Event)
	case p.Is(diagnosis.NodeUnreachable, diagnosis.NodeNotReady):
		return listNodes.with(r.agentsNamespace())
	case p.Is(diagnosis.ConfigRejected, diagnosis.ClientSlow, diagnosis.ClientLimited):
		return listProxies.with(r.agentsNamespace())
	case p.Scope == diagnosis.OfAgent && len(p.Nodes) > 0:
		return showAgent.with(p.Nodes[0], r.agentsNamespace())
	}
	return ""
}
