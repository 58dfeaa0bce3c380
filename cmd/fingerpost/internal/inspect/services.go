package inspect

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/xds/resources"
)

var servicesList = &list[agent.ServiceRow]{
	endpoint: adminapi.Services, noun: "gRPC service",
	short: "List discovered gRPC services and their endpoints",
	long: `NAME is pkg.Service, or just Service.

  ENDPOINTS    number of pods that receive calls; the local agent lists their
               addresses instead
  REVISIONS    workload revisions that serve the service
  CONFLICTING  revisions that serve a service with the same name, but receive
               no calls that are routed by that name only`,
	example: `  # List the services in all namespaces
  fingerpost services -A

  # Show the endpoint addresses and traffic policy of one service
  fingerpost services -n shop shop.v1.Cart -o wide`,
	key: func(s *agent.ServiceRow) (string, []string) {
		return s.Namespace, []string{s.Name, s.Name[strings.LastIndexByte(s.Name, '.')+1:]}
	},
	emptyHint: "servers without reflection are not listed, but still receive calls to their Kubernetes Service; " +
		"see fingerpost diagnostics owners and fingerpost explain call",
	columns: []cli.Column[row[agent.ServiceRow]]{
		{Head: "SERVICE", Kind: cli.Name, Text: func(r *row[agent.ServiceRow]) string { return r.Value.Name }},
		{Head: "ENDPOINTS", Text: func(r *row[agent.ServiceRow]) string { return countEndpoints(r.Value.Endpoints) }},
		{Head: "REVISIONS", Kind: cli.Cut, Text: func(r *row[agent.ServiceRow]) string { return shortNames(r.Value.OwnerNames) }},
		{Head: "CONFLICTING", Kind: cli.IfAny, Text: func(r *row[agent.ServiceRow]) string {
			return shortNames(r.Value.ClaimantNames)
		}},
		{Head: "POLICY", Kind: cli.WideIfAny, Text: func(r *row[agent.ServiceRow]) string { return r.Value.Policy }},
		{Head: "ADDRESSES", Kind: cli.Wide, Text: func(r *row[agent.ServiceRow]) string { return strings.Join(describeEndpoints(r.Value.Endpoints), ", ") }},
	},
	onNode: map[string]cli.Column[row[agent.ServiceRow]]{
		"ENDPOINTS": {Head: "ENDPOINTS", Text: func(r *row[agent.ServiceRow]) string {
			return cmp.Or(format.Abbreviate(describeEndpoints(r.Value.Endpoints)), "none")
		}},
	},
}

// describeState returns the label for an endpoint state, or "" for a serving endpoint.
func describeState(state string) string {
	switch state {
	case "serving":
		return ""
	case resources.StateInherited:
		return "inherited"
	}
	return state
}

// describeEndpoints returns the addresses, each with its state unless it is serving.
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

// countEndpoints returns the number of endpoints, followed by how many are draining or inherited: "3, 1 draining".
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

// shortNames joins owner names without their kinds.
func shortNames(names []string) string {
	short := make([]string, len(names))
	for i, name := range names {
		short[i] = agentclient.WithoutKind(name)
	}
	return format.Abbreviate(short)
}
