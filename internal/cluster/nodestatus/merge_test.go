package nodestatus_test

import (
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/internal/cluster/nodestatus"
)

func node(name, state string, silentTo ...string) nodestatus.Node {
	n := nodestatus.Node{Name: name, Kubernetes: nodestatus.Ready, Agents: state, Endpoints: 1, Observers: []string{"n1", "n2", "n3"}, SilentTo: silentTo}
	n.Conclude()
	return n
}

func TestMerge(t *testing.T) {
	for _, test := range []struct {
		name   string
		all    []nodestatus.Node // of the agent of n1
		others map[string][]nodestatus.Node
		states []string
		views  string // of the first node that has some
	}{
		{
			"all agree that all answer",
			[]nodestatus.Node{node("n1", "answers"), node("n2", "answers"), node("n3", "answers")},
			map[string][]nodestatus.Node{"n2": nil, "n3": nil},
			[]string{"answers", "answers", "answers"}, "",
		},
		{
			"all agree that one is lost, whose own agent still answers",
			[]nodestatus.Node{node("n1", "answers"), node("n2", "answers"), node("n3", "lost", "n1", "n2")},
			map[string][]nodestatus.Node{"n2": {node("n3", "lost", "n1", "n2")}, "n3": nil},
			[]string{"answers", "answers", "lost"}, "",
		},
		{
			"the agent that is asked first is cut off",
			[]nodestatus.Node{node("n1", "answers"), node("n2", "silent", "n1"), node("n3", "silent", "n1"), node("n4", "silent", "n1")},
			map[string][]nodestatus.Node{"n2": {node("n1", "lost", "n2", "n3")}, "n3": {node("n1", "lost", "n2", "n3")}, "n4": {node("n1", "lost", "n2", "n3")}},
			[]string{"lost", "answers", "answers", "answers"}, "reachable for n3, n4; silent for n1",
		},
		{
			"where as many say the one as the other, the worse counts",
			[]nodestatus.Node{node("n1", "answers"), node("n2", "answers"), node("n3", "silent", "n1")},
			map[string][]nodestatus.Node{"n2": nil},
			[]string{"answers", "answers", "silent"}, "silent for n1; reachable for n2",
		},
		{
			"one agent alone answers",
			[]nodestatus.Node{node("n1", "answers"), node("n2", "unknown")},
			nil,
			[]string{"answers", "unknown"}, "",
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			merged := nodestatus.Merge("n1", test.all, test.others)
			var states []string
			views := ""
			for _, n := range merged {
				states = append(states, n.Agents)
				if views == "" {
					views = n.DescribeViews()
				}
				if lost := n.Agents == nodestatus.Lost; lost != (n.Calls == "go elsewhere") {
					t.Errorf("%s is %s, and calls %s: %s", n.Name, n.Agents, n.Calls, n.Reason)
				}
			}
			if !slices.Equal(states, test.states) || views != test.views {
				t.Errorf("got %q, views %q; want %q, views %q", states, views, test.states, test.views)
			}
		})
	}
}

func TestWhatFollows(t *testing.T) {
	for _, test := range []struct {
		kubernetes, agents string
		distrusts          bool
		calls              string
	}{
		{"Ready", "answers", false, "go there"},
		{"unknown", "answers", false, "go there"},
		{"Ready", "lost", false, "go elsewhere"},
		{"NotReady", "lost", false, "go elsewhere"},
		{"NotReady", "answers", false, "go on"},
		{"NotReady", "unknown", false, "go elsewhere"},
		{"NotReady", "silent", true, "go on"},
		{"Ready", "silent", true, "go there"},
		{"Ready", "silent", false, "go there"},
		{"Ready", "unknown", false, "go there"},
	} {
		n := nodestatus.Node{Kubernetes: test.kubernetes, Agents: test.agents, Distrusts: test.distrusts, Endpoints: 3}
		n.Conclude()
		if n.Calls != test.calls {
			t.Errorf("%s for Kubernetes, %s for agents: calls %s, want %s", test.kubernetes, test.agents, n.Calls, test.calls)
		}
		if plain := n.Agents == "answers" && n.Kubernetes != "NotReady"; plain != (n.Reason == "") {
			t.Errorf("%s for Kubernetes, %s for agents: the reason is %q", test.kubernetes, test.agents, n.Reason)
		}
	}
}
