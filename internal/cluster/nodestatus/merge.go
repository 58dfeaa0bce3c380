package nodestatus

import (
	"cmp"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/text/format"
)

// severity breaks ties between equally common states: the more severe state wins.
var severity = map[string]int{Unknown: 0, Answers: 1, Silent: 2, Lost: 3}

// Merge combines the rows of all agents into one list. all is the full list from one agent. others maps the node of
// each other agent to its rows for unreachable nodes; that agent considers all remaining nodes reachable. An agent's
// view of its own node is ignored, because it can always reach itself.
func Merge(agent string, all []Node, others map[string][]Node) []Node {
	rows := map[string]map[string]*Node{} // by node and agent
	for of, nodes := range others {
		rows[of] = map[string]*Node{}
		for i := range nodes {
			rows[of][nodes[i].Name] = &nodes[i]
		}
	}
	merged := make([]Node, len(all))
	for i, n := range all {
		votes := map[string][]string{}
		if agent != n.Name {
			votes[n.Agents] = []string{agent}
		}
		for of := range others {
			if of == n.Name {
				continue
			}
			state := Answers
			if row := rows[of][n.Name]; row != nil {
				state = row.Agents
			}
			votes[state] = append(votes[state], of)
		}
		merged[i] = n.withViews(votes, rows)
	}
	return merged
}

// withViews returns the row with the majority state. rows has every agent's row for every node.
func (n Node) withViews(votes map[string][]string, rows map[string]map[string]*Node) Node {
	if len(votes) == 0 { // only the node's own agent was queried
		return n
	}
	var views []View
	for state, agents := range votes {
		slices.Sort(agents)
		views = append(views, View{state, agents})
	}
	slices.SortFunc(views, func(a, b View) int {
		return cmp.Or(cmp.Compare(len(b.Agents), len(a.Agents)), cmp.Compare(severity[b.State], severity[a.State]))
	})
	if most := views[0]; most.State != n.Agents {
		n.Agents, n.AgentsSince, n.SilentTo, n.Distrusts = most.State, nil, []string{}, false
		if row := rows[most.Agents[0]][n.Name]; row != nil {
			n.AgentsSince, n.Observers, n.SilentTo, n.Distrusts = row.AgentsSince, row.Observers, row.SilentTo, row.Distrusts
		}
	}
	if len(views) > 1 {
		n.Views = views
	}
	n.Conclude()
	return n
}

// DescribeViews describes how agents disagree, such as "unreachable for n1 and n2; reachable for n4". It returns "" if
// they agree.
func (n *Node) DescribeViews() string {
	var texts []string
	for _, v := range n.Views {
		const shown = 3
		agents := strings.Join(v.Agents[:min(len(v.Agents), shown)], ", ")
		if more := len(v.Agents) - shown; more > 0 {
			agents += " and " + format.Plural(more, "other")
		}
		texts = append(texts, Title(v.State)+" for "+agents)
	}
	return strings.Join(texts, "; ")
}
