package inspect

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/format"
	"github.com/fingerpost/fingerpost/xds/resources"
)

var servicesList = &list[agent.ServiceRow]{
	name: "services", noun: "gRPC service",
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

func newServices(plugin bool) *cobra.Command {
	return servicesList.command(plugin, "List the gRPC services that are served, and where", `ENDPOINTS counts the pods that get calls, or has their addresses if the agent of this node answers. OWNERS serve them; those that are CONFLICTING serve a service of
the same name, and get no calls by the name alone. NAME is pkg.Service, or Service alone.`)
}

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

var ownersList = &list[agent.OwnerView]{
	name: "owners", noun: "owner",
	key: func(o *agent.OwnerView) (string, []string) { return o.Namespace, agentclient.OwnerNames(o) },
	columns: []cli.Column[row[agent.OwnerView]]{
		{Head: "OWNER", Kind: cli.Name, Text: func(r *row[agent.OwnerView]) string { return agentclient.WithoutKind(r.Value.Name) }},
		{Head: "WORKLOAD", Kind: cli.Wide, Text: func(r *row[agent.OwnerView]) string { return format.Workload(r.Value.Workload, r.Value.Name) }},
		{Head: "PODS", Text: func(r *row[agent.OwnerView]) string { return fmt.Sprint(len(r.Value.Pods)) }},
		{Head: "KNOWLEDGE", Text: func(r *row[agent.OwnerView]) string { return r.Value.Knowledge }},
		{Head: "ORIGIN", Kind: cli.Wide, Text: func(r *row[agent.OwnerView]) string { return r.Value.Origin }},
		{Head: "COLLECTED", Kind: cli.WideIfAny, Text: func(r *row[agent.OwnerView]) string {
			if r.Value.Peer == "" || r.Value.Collected == nil {
				return ""
			}
			return fmt.Sprintf("by %s at %s", r.Value.Peer, r.Value.Collected.UTC().Format(time.RFC3339))
		}},
		{Head: "SERVICES", Kind: cli.Cut, Text: func(r *row[agent.OwnerView]) string { return describeServices(&r.Value) }},
		{Head: "CHANGE", Kind: cli.IfAny, Text: func(r *row[agent.OwnerView]) string { return describeChange(&r.Value) }},
		{Head: "REASON", Kind: cli.IfAny, Text: func(r *row[agent.OwnerView]) string { return r.Value.Reason }},
	},
}

func newOwners(plugin bool) *cobra.Command {
	return ownersList.command(plugin, "List the owners of pods and what is known of them", `An owner is one revision of a workload, such as a ReplicaSet. CHANGE compares its services with those of
the previous revision. NAME is that of the owner or of its workload.`)
}

func describeServices(o *agent.OwnerView) string {
	services := o.Services
	for _, p := range o.Presumed {
		for _, name := range p.Services {
			services = append(services, name+" (inherited)")
		}
	}
	return cli.Abbreviate(services)
}

func describeChange(o *agent.OwnerView) string {
	var change []string
	for _, name := range o.Added {
		change = append(change, "+"+name)
	}
	for _, name := range o.Dropped {
		change = append(change, "-"+name)
	}
	return cli.Abbreviate(change)
}

func newRecollect(plugin bool) *cobra.Command {
	r := recollect{}
	r.flags.Plugin = plugin
	cmd := &cobra.Command{
		Use:   "recollect OWNER",
		Short: "Ask an owner at once what it serves",
		Long: `Ask an owner at once what it serves, even if that is known, or if its last failure imposes
a wait. OWNER is NAMESPACE/NAME of the owner or of its workload, which stands for all
revisions with pods, or the key UID/REVISION from fingerpost owners -o json. The agent
makes at most five connections to a port within an hour, with these.

The exit code is 1 if an owner did not answer. What was known about it stays.`,
		Args: cobra.ExactArgs(1),
		RunE: r.run,
		ValidArgsFunction: agentclient.CompleteObjects(&r.flags, "/owners", func(o agent.OwnerView) []string {
			return []string{o.Namespace + "/" + cmp.Or(agentclient.WithoutKind(o.Workload), agentclient.WithoutKind(o.Name))}
		}),
	}
	r.flags.AddNamespace(cmd)
	r.output.Add(cmd)
	return cmd
}
