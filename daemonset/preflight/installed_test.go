package preflight_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/health"
)

// statuses fakes agents: it maps node names to /status responses.
type statuses map[string]map[string]any

func (s statuses) Agents(context.Context) (all []agents.Agent, err error) {
	for node := range s {
		all = append(all, agents.Agent{Node: node, Pod: "fingerpost-" + node, Ready: true})
	}
	return all, nil
}

func (s statuses) Get(_ context.Context, a agents.Agent, path string, _ url.Values) ([]byte, error) {
	if s[a.Node] == nil {
		return nil, fmt.Errorf("%w: exec is forbidden", agents.ErrNoExec)
	}
	status := map[string]any{"gate": "open", "source": map[string]any{"synced": true}}
	maps.Copy(status, s[a.Node])
	body, err := json.Marshal(status)
	if err != nil {
		return nil, err
	}
	var report health.Report
	if err := json.Unmarshal(body, &report); err != nil {
		return nil, err
	}
	status["problems"] = diagnosis.Merge(append(report.Problems, report.AgentProblems()...)) // as an agent does
	return json.Marshal(status)
}

type components = map[string]health.State

func TestAgentsReportDisabledAndFailedComponents(t *testing.T) {
	on := map[string]any{"version": "v1.1.0", "components": components{"redirect": health.OK}}
	r := &preflight.Report{}
	preflight.Agents(t.Context(), r, statuses{"n1": on, "n2": on})
	checkFinding(t, r, "redirection", preflight.Good, "on: 2 nodes (n1, n2)")
	checkFinding(t, r, "state of the agents", preflight.Good)
	checkFinding(t, r, "TLS for clients", preflight.Good, "disabled")

	r = &preflight.Report{}
	preflight.Agents(t.Context(), r, statuses{
		"n1": on,
		"n2": {
			"version":    "v1.0.0",
			"components": components{"redirect": health.Off(health.Error, "no-bpffs: not mounted")},
			"failures":   []health.Failure{{Feature: health.Redirect, Message: "no-bpffs: not mounted"}},
			"source":     map[string]any{"synced": true, "error": "no route to host"},
		},
	})
	checkFinding(t, r, "versions of the agents", preflight.Note, "v1.0.0, v1.1.0")
	checkFinding(t, r, "state of the agents", preflight.Missing, "n2: ", "no route to host")
	if !slices.ContainsFunc(r.Findings, func(f preflight.Finding) bool {
		return f.About == "redirection" && f.State == preflight.Missing && f.Found == "n2: redirection does not work: no-bpffs: not mounted"
	}) {
		t.Errorf("%+v", r.Findings)
	}
	if first := r.Sorted()[0]; first.State != preflight.Missing {
		t.Errorf("the first finding is %+v", first)
	}

	// A node that cannot enforce strict mode is a failure only once it has a strict pod.
	r = &preflight.Report{}
	preflight.Agents(t.Context(), r, statuses{"n1": {"components": components{
		"redirect": health.OK,
		"strict":   health.Off(health.Error, "too old"),
	}}})
	checkFinding(t, r, "strict mode", preflight.Note, "n1: strict is off", "too old", "will not become ready")
	r = &preflight.Report{}
	preflight.Agents(t.Context(), r, statuses{"n1": {"components": components{
		"redirect": health.Off(health.Disabled, "not asked for"),
		"strict":   health.Off(health.Dependency, "it needs"),
	}}})
	checkFinding(t, r, "strict mode", preflight.Good, "disabled")

	r = &preflight.Report{}
	preflight.Agents(t.Context(), r, statuses{"n1": on, "n2": {"source": map[string]any{"synced": true, "pod_watch": "fallback"}}})
	checkFinding(t, r, "lean watch", preflight.Missing, "n2: ", "no relays")

	r = &preflight.Report{}
	undersized := diagnosis.SidecarUndersized.Raise("1 sidecar").In(health.Sizing)
	preflight.Agents(t.Context(), r, statuses{"n1": on, "n2": {"problems": []diagnosis.Problem{undersized}}})
	checkFinding(t, r, "sidecar resources", preflight.Note, "n2: 1 sidecar")

	r = &preflight.Report{}
	slow := diagnosis.ClientSlow.Raise("1 client not acknowledging updates")
	preflight.Agents(t.Context(), r, statuses{"n1": on, "n2": {"problems": []diagnosis.Problem{slow}}})
	checkFinding(t, r, "state of the agents", preflight.Note, "not acknowledging")

	r = &preflight.Report{}
	starting := map[string]any{"reports": map[string]string{"state": "off", "reason": "starting"}}
	preflight.Agents(t.Context(), r, statuses{"n1": {"components": starting}})
	if !slices.ContainsFunc(r.Findings, func(f preflight.Finding) bool {
		return f.About == "state of the agents" && f.State == preflight.Good
	}) {
		t.Errorf("a component that is starting hides that the agents are in sync: %+v", r.Findings)
	}

	r = &preflight.Report{}
	preflight.Agents(t.Context(), r, statuses{"n1": nil})
	checkFinding(t, r, "state of the agents", preflight.Unknown, "exec is forbidden")
}
