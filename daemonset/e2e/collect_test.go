//go:build kind

package e2e_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"
)

// countCollects returns how often the servers with a label were queried by reflection, as the servers counted it.
func countCollects(t *testing.T, label string) int {
	t.Helper()
	n := 0
	for _, p := range pods(t, shop, label) {
		lines, err := logs(t, shop, p.Name, "server", p.CreationTimestamp.Add(-time.Second))
		if err != nil {
			t.Fatal(err)
		}
		for _, l := range lines {
			if l.Kind == "collected" {
				n++
			}
		}
	}
	return n
}

// owner has some fields of a row of `fingerpost diagnostics owners -o json`.
type owner struct {
	Name      string   `json:"name"`
	Namespace string   `json:"namespace"`
	Knowledge string   `json:"knowledge"`
	Origin    string   `json:"origin"`
	Pods      []string `json:"pods"`
}

// recordSources returns the origin of an owner's discovery result on each node.
func recordSources(t *testing.T, pod string) (map[string]string, error) {
	by := map[string]string{}
	for node := range nodes(t) {
		text, err := fingerpost(t, node, "diagnostics", "owners", "-o", "json")
		if err != nil {
			return nil, err
		}
		var list []owner
		if err := json.Unmarshal([]byte(text), &list); err != nil {
			return nil, err
		}
		for _, o := range list {
			for _, p := range o.Pods {
				if p == shop+"/"+pod {
					if o.Knowledge != "known" {
						return nil, fmt.Errorf("the agent on %s reports %s as %s", node, pod, o.Knowledge)
					}
					by[node] = o.Origin
				}
			}
		}
		if by[node] == "" {
			return nil, fmt.Errorf("the agent of %s has no owner of %s", node, pod)
		}
	}
	return by, nil
}

func TestRevisionIsAskedOnceInTheCluster(t *testing.T) {
	install(t)
	const rounds = 3
	for round := range rounds {
		kubectl(t, "-n", shop, "set", "env", "deployment/cart", fmt.Sprintf("ASKED=%d", round))
		rolledOut(t, shop, "deployment/cart")
		waitPods(t, "app=cart", 3)
		waitConsistent(t)
		pod := pods(t, shop, "app=cart")[0].Name
		var by map[string]string
		eventually(t, waitTimeout, func() (err error) { by, err = recordSources(t, pod); return err })
		if n := countCollects(t, "app=cart"); n != 1 {
			t.Errorf("round %d: the three servers of a revision were queried %d times, want once in the whole cluster; known by %v", round, n, by)
		}
		if round < rounds-1 {
			continue
		}
		loseOneAgent(t, pod, by)
		loseAllAgents(t, pod)
	}
}

// forget removes the state directory of an agent.
const forget = "; rm -rf /var/lib/fingerpost/*"

// loseOneAgent kills the agent that collected, and removes its state. The other agents have the same record.
func loseOneAgent(t *testing.T, pod string, by map[string]string) {
	for node, origin := range by {
		if origin == "self" {
			kill(t, []string{node}, forget)
		}
	}
	agentsReady(t)
	waitConsistent(t)
	eventually(t, waitTimeout, func() (err error) { by, err = recordSources(t, pod); return err })
	n := countCollects(t, "app=cart")
	t.Logf("after the agent that ran discovery was lost, the revision was queried %d times in all; known by %v", n, by)
	if n > 2 {
		t.Errorf("the revision was queried %d times, want once more at most", n)
	}
}

// loseAllAgents kills all agents, and removes their state. One of them must collect again.
func loseAllAgents(t *testing.T, pod string) {
	before := countCollects(t, "app=cart")
	kill(t, slices.Collect(maps.Keys(nodes(t))), forget)
	agentsReady(t)
	waitConsistent(t)
	var by map[string]string
	eventually(t, waitTimeout, func() (err error) { by, err = recordSources(t, pod); return err })
	n := countCollects(t, "app=cart") - before
	t.Logf("after all agents were lost at once, the revision was queried %d times; known by %v", n, by)
	if n > 1 {
		t.Errorf("the revision was queried %d times after all agents were lost, want once", n)
	}
}
