package nodes

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/cluster/nodestatus"
)

func TestEachChangeOfANodeIsOneEvent(t *testing.T) {
	const ready, notReady = nodestatus.Ready, nodestatus.NotReady
	type state struct {
		from               int // in seconds
		kubernetes, agents string
	}
	for _, test := range []struct {
		name   string
		states []state
		want   []string // the Events, each with the second at which its condition began
	}{
		{"a node that is lost and comes back", []state{{0, ready, "answers"}, {60, ready, "lost"}, {100, notReady, "lost"}, {200, notReady, "answers"}, {215, ready, "answers"}}, []string{"60 NodeLost", "200 NodeBack"}},
		{"one that was lost before the agent started", []state{{0, ready, "answers"}, {3, notReady, "lost"}, {200, ready, "answers"}}, []string{"200 NodeBack"}},
		{"one that is silent to some", []state{{0, ready, "answers"}, {60, ready, "silent"}, {90, ready, "answers"}}, nil},
		{"one that is silent between lost and back", []state{{0, ready, "answers"}, {60, ready, "lost"}, {90, ready, "silent"}, {120, ready, "lost"}, {200, ready, "answers"}}, []string{"60 NodeLost", "200 NodeBack"}},
		{"one that is deleted while it is lost", []state{{0, ready, "answers"}, {60, ready, "lost"}, {200, "", ""}}, []string{"60 NodeLost"}},
		{"one that answers though it is NotReady", []state{{0, ready, "answers"}, {60, notReady, "answers"}, {300, ready, "answers"}, {400, notReady, "answers"}}, []string{"60 EndpointsKept", "400 EndpointsKept"}},
		{"one that is lost again and again", []state{{0, ready, "answers"}, {60, ready, "lost"}, {70, ready, "answers"}, {80, ready, "lost"}, {90, ready, "answers"}, {100, ready, "lost"}}, []string{"60 NodeLost", "70 NodeBack", "120 NodeLost"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			start := time.Unix(1_800_000_000, 0)
			r := newReporter(start)
			var got []string
			for second := 0; second < 600; second += 5 {
				now := start.Add(time.Duration(second) * time.Second)
				i := len(test.states) - 1
				for test.states[i].from > second {
					i--
				}
				s := test.states[i]
				var rows []nodestatus.Node
				if s.agents != "" {
					since := start.Add(time.Duration(s.from) * time.Second)
					rows = []nodestatus.Node{{Name: "n1", Kubernetes: s.kubernetes, Agents: s.agents, AgentsSince: &since}}
				}
				for _, e := range r.compare(now, rows) {
					if e.Object.Kind != "Node" || e.Object.Name != "n1" {
						t.Errorf("an Event about %+v", e.Object)
					}
					got = append(got, fmt.Sprintf("%.0f %s", e.At.Sub(start).Seconds(), e.Reason))
				}
			}
			if !slices.Equal(got, test.want) {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}
