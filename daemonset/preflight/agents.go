package preflight

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

// maxConcurrentQueries limits how many agents are queried in parallel.
const maxConcurrentQueries = 8

// aboutAgents is the released name of the check of the agents' status.
const aboutAgents = "state of the agents"

// agentStatus is the subset of an agent's /status response that the checks use.
type agentStatus struct {
	Node    string
	Version string
	health.Report
}

// Agents queries the status of every ready agent and adds the findings to r.
func Agents(ctx context.Context, r *Report, client agents.Client) {
	list, err := client.Agents(ctx)
	if err != nil {
		r.add(aboutAgents, Unknown, format.OneLine(err), "")
		return
	}
	list = slices.DeleteFunc(list, func(a agents.Agent) bool { return !a.Ready }) // reported by the "agents" check
	statuses, failures := make([]agentStatus, len(list)), make([]error, len(list))
	var group errgroup.Group
	group.SetLimit(maxConcurrentQueries)
	for i, a := range list {
		group.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, cmp.Or(r.AgentTimeout, agents.Timeout))
			defer cancel()
			body, err := client.Get(ctx, a, adminapi.Status.Path, nil)
			if err == nil {
				err = json.Unmarshal(body, &statuses[i])
			}
			failures[i] = err
			return nil
		})
	}
	_ = group.Wait() // no function returns an error

	var responded []agentStatus
	unreachable := map[string][]string{} // nodes by error
	var forbidden error
	for i, a := range list {
		switch err := failures[i]; {
		case errors.Is(err, agents.ErrNoExec):
			forbidden = err
		case err != nil:
			unreachable[format.OneLine(err)] = append(unreachable[format.OneLine(err)], a.Node)
		default:
			statuses[i].Node = a.Node
			responded = append(responded, statuses[i])
		}
	}
	if forbidden != nil {
		r.add(aboutAgents, Unknown, "failed to query the agents: "+format.OneLine(forbidden), "")
	}
	for _, text := range slices.Sorted(maps.Keys(unreachable)) {
		r.addProblem(aboutAgents, diagnosis.AgentUnreachable.Raise("failed to query %s: %s", describeNodes(unreachable[text]), text))
	}
	r.addStatuses(responded)
	r.addUnmatchedMethods(ctx, client, list)
}

// LocalAgent reports on the agent on this machine, given its /status response. It does nothing if [Agents] has already
// reported on the cluster's agents.
func LocalAgent(r *Report, status []byte) error {
	if r.has(health.Feature(health.Redirect).Title()) {
		return nil
	}
	var s agentStatus
	if err := json.Unmarshal(status, &s); err != nil {
		return err
	}
	s.Node = cmp.Or(s.Node, r.Node)
	first := len(r.Findings)
	r.addStatuses([]agentStatus{s})
	for i := first; i < len(r.Findings); i++ {
		r.Findings[i].Inspect = "" // those commands query a cluster
	}
	return nil
}

// addStatuses reports the agents' problems, and what works.
func (r *Report) addStatuses(statuses []agentStatus) {
	var problems []diagnosis.Problem
	versions := map[string]bool{}
	for _, s := range statuses {
		problems = append(problems, diagnosis.OnNode(s.Node, s.Problems)...)
		versions[s.Version] = true
	}
	problems = diagnosis.Merge(problems)
	r.addProblems(problems)
	contradicts := func(f Finding) bool { return f.About == aboutAgents && f.Severity != diagnosis.Note }
	if len(statuses) > 0 && !slices.ContainsFunc(r.Findings, contradicts) {
		r.add(aboutAgents, Good, "agents are in sync, and clients accept their configuration", "")
	}
	if len(versions) > 1 {
		r.add("versions of the agents", Note, strings.Join(slices.Sorted(maps.Keys(versions)), ", "),
			"adjacent minor versions are compatible; complete the upgrade")
	}
	for _, component := range checkedComponents {
		r.addComponent(component, statuses, problems)
	}
}

// agentsNamespace returns the namespace that [Cluster] has checked, or else the default namespace.
func (r *Report) agentsNamespace() string { return cmp.Or(r.namespace, "fingerpost") }

// describeNodes returns the node count and the first few names.
func describeNodes(nodes []string) string {
	return fmt.Sprintf("%s (%s)", format.Plural(len(nodes), "node"), abbreviate(slices.Sorted(slices.Values(nodes))))
}
