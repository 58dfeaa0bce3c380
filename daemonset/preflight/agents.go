package preflight

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/format"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/wellknown"
)

// maxConcurrentQueries limits how many agents are queried in parallel.
const maxConcurrentQueries = 8

const rejected = "clients rejected their configuration"

// agentStatus is the subset of an agent's /status response that the checks use.
type agentStatus struct {
	Node    string
	Version string
	Source  struct {
		Error    string
		PodWatch string `json:"pod_watch"`
	}
	Nacks int
	health.Report

	NodesLost              []string `json:"nodes_lost"`
	NodesNotReadyAnswering []string `json:"nodes_not_ready_answering"`

	Unbalanced []callstats.UnbalancedPort `json:"unbalanced_ports"`
}

// Agents queries the status of every ready agent and adds the findings to r.
func Agents(ctx context.Context, r *Report, client agents.Client) {
	const about = "state of the agents"
	list, err := client.Agents(ctx)
	if err != nil {
		r.add(about, Unknown, format.OneLine(err), "")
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

	// Group nodes by topic and message, so that a message from many agents becomes one finding.
	reported, features := map[string]map[string][]string{}, newFeatureStates()
	for i, a := range list {
		note := func(about, what string) {
			if reported[about] == nil {
				reported[about] = map[string][]string{}
			}
			reported[about][what] = append(reported[about][what], a.Node)
		}
		s := &statuses[i]
		if failures[i] != nil {
			note("unreachable", format.OneLine(failures[i]))
			continue
		}
		note("version", s.Version)
		features.add(a.Node, s)
		features.tlsClients.add(a.Node, s.State(health.TLSClients))
		switch {
		case s.Source.Error != "" && s.Source.PodWatch != "": // a relay may be the cause
			note("problem", "agent state is stale: "+s.Source.Error)
		case s.Source.Error != "":
			note("problem", "failed to watch the API server: "+s.Source.Error)
		case s.Source.PodWatch == "fallback":
			note("lean watch", "the agent has no relays and watches all pods directly, which increases API server load")
		}
		for _, node := range s.NodesLost {
			note("nodes", node+" is unreachable")
		}
		for _, node := range s.NodesNotReadyAnswering {
			note("nodes", node+" is NotReady but reachable")
		}
		if s.State(health.Sizing).Reason == health.Degraded {
			note("sizing", "sidecars need more CPU or memory than they request")
		}
		if s.Nacks > 0 {
			note("problem", rejected)
		}
	}
	r.addReported(about, reported)
	r.addComponent("TLS for clients", features.tlsClients, "on these nodes, pods in namespaces that enforce Pod Security cannot reach their agent")
	r.addRolloutTargets(ctx, client)
	r.addFeatures(features)
	r.addUnmatchedMethods(ctx, client, list)
	r.addUnbalancedPorts(statuses)
}

// agentsNamespace returns the namespace that [Cluster] has checked, or else the default namespace.
func (r *Report) agentsNamespace() string { return cmp.Or(r.namespace, "fingerpost") }

func (r *Report) addReported(about string, reported map[string]map[string][]string) {
	for what, on := range sortedNodes(reported["unreachable"]) {
		r.add(about, Unknown, "failed to query "+on+": "+what, "")
	}
	for what, on := range sortedNodes(reported["problem"]) {
		inspect := showAgent.with(slices.Min(reported["problem"][what]), r.agentsNamespace())
		if what == rejected {
			inspect = listProxies.with(r.agentsNamespace())
		}
		r.add(about, Note, on+": "+what, "clients keep using their last configuration").Inspect = r.Shell.command(inspect)
	}
	if len(reported["unreachable"])+len(reported["problem"]) == 0 && len(reported["version"]) > 0 {
		r.add(about, Good, "agents are in sync, and clients accept their configuration", "")
	}
	for what, on := range sortedNodes(reported["lean watch"]) {
		r.add("lean watch", Note, on+": "+what, "open port 9642 between nodes").
			Inspect = r.Shell.command(showAgent.with(slices.Min(reported["lean watch"][what]), r.agentsNamespace()))
	}
	for what, on := range sortedNodes(reported["sizing"]) {
		r.add("sidecar resources", Note, on+": "+what, "calls can time out on a busy node: the pods' Events name the requests to set").
			Inspect = r.Shell.command(listEvents.with(wellknown.ReasonUndersized))
	}
	for what, by := range sortedNodes(reported["nodes"]) {
		r.add("nodes as agents see them", Note, what+", according to the agents on "+by, "").Inspect = r.Shell.command(listNodes.with(r.agentsNamespace()))
	}
	if versions := slices.Sorted(maps.Keys(reported["version"])); len(versions) > 1 {
		r.add("versions of the agents", Note, strings.Join(versions, ", "), "adjacent minor versions are compatible; complete the upgrade")
	}
}

// sortedNodes yields the messages in sorted order, each with a description of the nodes that reported it.
func sortedNodes(reported map[string][]string) iter.Seq2[string, string] {
	return func(yield func(what, on string) bool) {
		for _, what := range slices.Sorted(maps.Keys(reported)) {
			if !yield(what, describeNodes(reported[what])) {
				return
			}
		}
	}
}

// describeNodes returns the node count and the first few names.
func describeNodes(nodes []string) string {
	return fmt.Sprintf("%s (%s)", format.Plural(len(nodes), "node"), abbreviate(slices.Sorted(slices.Values(nodes))))
}
