package inspect

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/xds/resources"
)

var servicesList = &list[agent.ServiceRow]{
	endpoint: adminapi.Services, noun: "gRPC service",
	short: "List the gRPC services that are served, and where",
	long: `ENDPOINTS counts the pods that get calls, or has their addresses if the agent of this node answers. OWNERS serve them; those that are CONFLICTING serve a service of
the same name, and get no calls by the name alone. NAME is pkg.Service, or Service alone.`,
	key: func(s *agent.ServiceRow) (string, []string) {
		return s.Namespace, []string{s.Name, s.Name[strings.LastIndexByte(s.Name, '.')+1:]}
	},
	explainNone: "servers without reflection do not list theirs, and get the calls that dial their Service all the same; see owners, and explain call",
	columns: []cli.Column[row[agent.ServiceRow]]{
		{Head: "SERVICE", Kind: cli.Name, Text: func(r *row[agent.ServiceRow]) string { return r.Value.Name }},
		{Head: "ENDPOINTS", Text: func(r *row[agent.ServiceRow]) string { return countEndpoints(r.Value.Endpoints) }},
		{Head: "OWNERS", Kind: cli.Cut, Text: func(r *row[agent.ServiceRow]) string { return shortNames(r.Value.OwnerNames, r.Value.Owners) }},
		{Head: "CONFLICTING", Kind: cli.IfAny, Text: func(r *row[agent.ServiceRow]) string {
			return shortNames(r.Value.ClaimantNames, r.Value.Claimants)
		}},
		{Head: "POLICY", Kind: cli.WideIfAny, Text: func(r *row[agent.ServiceRow]) string { return r.Value.Policy }},
		{Head: "ADDRESSES", Kind: cli.Wide, Text: func(r *row[agent.ServiceRow]) string { return strings.Join(describeEndpoints(r.Value.Endpoints), ", ") }},
	},
	onNode: map[string]cli.Column[row[agent.ServiceRow]]{
		"ENDPOINTS": {Head: "ENDPOINTS", Text: func(r *row[agent.ServiceRow]) string {
			return cmp.Or(cli.Abbreviate(describeEndpoints(r.Value.Endpoints)), "none")
		}},
	},
}

func init() { register(servicesList.command) }

// describeState returns what is remarkable about the state of an endpoint.
func describeState(state string) string {
	switch state {
	case "serving":
		return ""
	case resources.StateInherited:
		return "inherited"
	}
	return state
}

// describeEndpoints returns the addresses, each with what is remarkable about its state.
func describeEndpoints(eps []resources.EndpointView) []string {
	addresses := make([]string, len(eps))
	for i, ep := range eps {
		addresses[i] = ep.Address
		if state := describeState(ep.State); state != "" {
			addresses[i] += " (" + state + ")"
		}
	}
	return addresses
}

// countEndpoints returns the number of endpoints, and how many are in a remarkable state, as "3, 1 draining".
func countEndpoints(eps []resources.EndpointView) string {
	if len(eps) == 0 {
		return "none"
	}
	text := fmt.Sprint(len(eps))
	counts := map[string]int{}
	for _, ep := range eps {
		counts[describeState(ep.State)]++
	}
	for _, state := range []string{"draining", "inherited"} {
		if n := counts[state]; n > 0 {
			text += fmt.Sprintf(", %d %s", n, state)
		}
	}
	return text
}

// shortNames joins the names of owners without their kind. An agent of an earlier release sends keys alone.
func shortNames(names, keys []string) string {
	if len(names) == 0 {
		return cli.Abbreviate(keys)
	}
	short := make([]string, len(names))
	for i, name := range names {
		short[i] = agentclient.WithoutKind(name)
	}
	return cli.Abbreviate(short)
}
