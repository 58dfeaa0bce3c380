package preflight

import (
	"cmp"
	"maps"
	"slices"

	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/health"
)

// checkedComponents are the components of an agent that have their own check.
var checkedComponents = []string{health.TLSClients, health.Identity, health.Redirect, health.Strict}

// aboutComponent returns the released name of a component's check.
func aboutComponent(component string) string {
	if component == health.TLSClients {
		return "TLS for clients"
	}
	return health.Feature(component).Title()
}

// isDisabled reports whether an agent's flags turn a component off, or the agent is too old to have it.
func isDisabled(s health.State) bool { return s.Reason == health.Disabled || s == health.State{} }

// addComponent reports the state of a component on the nodes where it has no problem. A component that is disabled by
// flags gets a note only if other agents have it enabled.
func (r *Report) addComponent(component string, statuses []agentStatus, problems []diagnosis.Problem) {
	hasProblem := map[string]bool{}
	for _, p := range diagnosis.Filter(problems, func(p diagnosis.Problem) bool { return p.Component == component }) {
		for _, node := range p.Nodes {
			hasProblem[node] = true
		}
	}
	nodes := map[health.State][]string{}
	isEnabled := len(hasProblem) > 0
	for _, s := range statuses {
		state := s.State(component)
		if component == health.Strict && isDisabled(s.State(health.Redirect)) {
			state = health.Off(health.Disabled, "redirection is disabled")
		}
		if !hasProblem[s.Node] {
			nodes[state] = append(nodes[state], s.Node)
			isEnabled = isEnabled || !isDisabled(state)
		}
	}
	about := aboutComponent(component)
	if len(nodes) > 0 && !isEnabled {
		r.add(about, Good, "disabled", "")
		return
	}
	byText := func(a, b health.State) int { return cmp.Compare(a.String(), b.String()) }
	for _, s := range slices.SortedFunc(maps.Keys(nodes), byText) {
		switch on := describeNodes(nodes[s]); {
		case s.State != health.StateOn:
			r.add(about, Note, "off on "+on+": "+s.Message, "on these nodes, "+health.Effects[component])
		case s.Message == "":
			r.add(about, Good, "on: "+on, "")
		default:
			r.add(about, Good, "on: "+on+": "+s.Message, "")
		}
	}
}
