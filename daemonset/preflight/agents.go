package preflight

import (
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
	"github.com/fingerpost/fingerpost/internal/format"
	"github.com/fingerpost/fingerpost/internal/health"
)

// askedAtOnce is the number of agents that are asked at a time.
const askedAtOnce = 8

// agentStatus has what is checked of an agent's answer to /status.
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
}

// Agents asks the agents of the cluster for their state, and adds what they say.
func Agents(ctx context.Context, r *Report, client agents.Client) {
	const about = "state of the agents"
	list, err := client.Agents(ctx)
	if err != nil {
		r.add(about, Unknown, format.OneLine(err), "")
		return
	}
	list = slices.DeleteFunc(list, func(a agents.Agent) bool { return !a.Ready }) // the row agents names them
	statuses, failures := make([]agentStatus, len(list)), make([]error, len(list))
	var group errgroup.Group
	group.SetLimit(askedAtOnce)
	for i, a := range list {
		group.Go(func() error {
			body, err := client.Get(ctx, a, adminapi.Status.Path, nil)
			if err == nil {
				err = json.Unmarshal(body, &statuses[i])
			}
			failures[i] = err
			return nil
		})
	}
	_ = group.Wait() // no function returns an error

	// The nodes by what their agents say: the same in many places is one row.
	said, features := map[string]map[string][]string{}, newFeatureStates()
	for i, a := range list {
		note := func(about, what string) {
			if said[about] == nil {
				said[about] = map[string][]string{}
			}
			said[about][what] = append(said[about][what], a.Node)
		}
		s := &statuses[i]
		if failures[i] != nil {
			note("unasked", format.OneLine(failures[i]))
			continue
		}
		note("version", s.Version)
		features.add(a.Node, s)
		features.tlsClients.add(a.Node, s.State(health.TLSClients))
		switch {
		case s.Source.Error != "" && s.Source.PodWatch != "": // the cause can be the relays
			note("trouble", "the agent is not up to date: "+s.Source.Error)
		case s.Source.Error != "":
			note("trouble", "the API server cannot be watched: "+s.Source.Error)
		case s.Source.PodWatch == "fallback":
			note("lean watch", "the agent has no relays and watches all pods itself, which loads the API server")
		}
		for _, node := range s.NodesLost {
			note("nodes", node+" does not answer")
		}
		for _, node := range s.NodesNotReadyAnswering {
			note("nodes", node+" answers, though Kubernetes calls it NotReady")
		}
		if s.Nacks > 0 {
			note("trouble", "clients reject what they are sent: see fingerpost proxies")
		}
	}
	r.addSaid(about, said)
	r.addComponent("TLS for clients", features.tlsClients, "pods of namespaces with Pod Security cannot reach their agent there")
	r.addFeatures(features)
}

func (r *Report) addSaid(about string, said map[string]map[string][]string) {
	for what, on := range sortedNodes(said["unasked"]) {
		r.add(about, Unknown, "not asked, "+on+": "+what, "")
	}
	for what, on := range sortedNodes(said["trouble"]) {
		r.add(about, Note, on+": "+what, "clients go on with what they have")
	}
	if len(said["unasked"])+len(said["trouble"]) == 0 && len(said["version"]) > 0 {
		r.add(about, Good, "they know the cluster, and clients accept what they are sent", "")
	}
	for what, on := range sortedNodes(said["lean watch"]) {
		r.add("lean watch", Note, on+": "+what, "open port 9642 between nodes; fingerpost status NODE has the reason")
	}
	for what, by := range sortedNodes(said["nodes"]) {
		r.add("nodes as agents see them", Note, what+", as the agents of "+by+" say", "fingerpost nodes says what follows for calls")
	}
	if versions := slices.Sorted(maps.Keys(said["version"])); len(versions) > 1 {
		r.add("versions of the agents", Note, strings.Join(versions, ", "), "agents of neighbouring minor versions work together; complete the upgrade")
	}
}

// sortedNodes yields what agents said, in order, with the nodes as text.
func sortedNodes(said map[string][]string) iter.Seq2[string, string] {
	return func(yield func(what, on string) bool) {
		for _, what := range slices.Sorted(maps.Keys(said)) {
			if !yield(what, describeNodes(said[what])) {
				return
			}
		}
	}
}

// describeNodes returns the number of nodes, and the first names.
func describeNodes(nodes []string) string {
	return fmt.Sprintf("%s (%s)", format.Plural(len(nodes), "node"), some(slices.Sorted(slices.Values(nodes))))
}
