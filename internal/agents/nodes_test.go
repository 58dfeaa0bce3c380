package agents_test

import (
	"context"
	"encoding/json"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/internal/cluster/nodestatus"
)

// cutOff is a cluster whose agents say this of the nodes that do not answer them. An agent that says nothing is dead, and
// its pod is still Ready.
type cutOff map[string][]nodestatus.Node

func (c cutOff) Agents(context.Context) (all []agents.Agent, _ error) {
	for _, node := range []string{"n1", "n2", "n3", "n4", "n5"} {
		all = append(all, agents.Agent{Node: node, Ready: true})
	}
	return all, nil
}

func (c cutOff) Get(ctx context.Context, a agents.Agent, _ string, query url.Values) ([]byte, error) {
	rows, ok := c[a.Node]
	if !ok {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if query.Get("answering") != "false" {
		all, _ := c.Agents(ctx)
		for _, other := range all {
			if !slices.ContainsFunc(rows, func(n nodestatus.Node) bool { return n.Name == other.Node }) {
				rows = append(rows, nodestatus.Node{Name: other.Node, Agents: nodestatus.Answers})
			}
		}
	}
	return json.Marshal(rows)
}

func TestNodesAreKnownThoughAgentsAreDead(t *testing.T) {
	lost, silent := []nodestatus.Node{{Name: "n1", Agents: nodestatus.Lost}}, []nodestatus.Node{{Name: "n1", Agents: nodestatus.Silent}}
	for _, test := range []struct {
		name           string
		cluster        cutOff
		atMost         time.Duration
		state          string // of n1
		views, warning int
	}{
		{"it is lost", cutOff{"n2": lost, "n3": lost, "n4": lost, "n5": lost}, 0, nodestatus.Lost, 0, 0},
		{"it is silent to a few", cutOff{"n2": silent, "n3": nil, "n4": nil, "n5": nil}, 3 * time.Second, nodestatus.Answers, 2, 1},
		{"only the last agents answer", cutOff{"n4": lost, "n5": lost}, 10 * time.Second, nodestatus.Lost, 0, 3},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				begun, warnings := time.Now(), 0
				v := &agents.View{Client: test.cluster, Warn: func(string) { warnings++ }}
				body, err := v.Do(t.Context(), adminapi.Nodes, nil)
				if err != nil {
					t.Fatal(err)
				}
				if took := time.Since(begun); took > test.atMost {
					t.Errorf("the answer took %s", took)
				}
				var rows []nodestatus.Node
				if err := json.Unmarshal(body, &rows); err != nil {
					t.Fatal(err)
				}
				i := slices.IndexFunc(rows, func(n nodestatus.Node) bool { return n.Name == "n1" })
				if len(rows) != 5 || rows[i].Agents != test.state || len(rows[i].Views) != test.views || warnings != test.warning {
					t.Errorf("%d warnings, and the rows %+v", warnings, rows)
				}
			})
		})
	}
}

// What each agent has to say does not wait for the time limit of those on dead nodes.
func TestAgentsOnLostNodesAreGivenUp(t *testing.T) {
	lost := []nodestatus.Node{{Name: "n2", Agents: nodestatus.Lost}, {Name: "n4", Agents: nodestatus.Silent}}
	for _, test := range []struct {
		name    string
		cluster cutOff
		took    time.Duration
	}{
		{"one is on a lost node", cutOff{"n1": lost, "n3": lost, "n4": lost, "n5": lost}, time.Second},
		{"another one hangs", cutOff{"n1": lost, "n3": lost, "n5": lost}, 5 * time.Second},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				begun, warnings := time.Now(), []string(nil)
				v := &agents.View{Client: test.cluster, Warn: func(text string) { warnings = append(warnings, text) }}
				if _, err := v.Do(t.Context(), adminapi.Paths, nil); err != nil {
					t.Fatal(err)
				}
				if took := time.Since(begun); took != test.took {
					t.Errorf("the answer took %s, want %s", took, test.took)
				}
				if len(warnings) != 5-len(test.cluster) || !strings.Contains(warnings[0], "node n2 did not respond: other agents report the node as unreachable") {
					t.Errorf("the warnings are %q", warnings)
				}
			})
		})
	}
}
