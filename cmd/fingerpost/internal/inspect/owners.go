package inspect

import (
	"fmt"
	"time"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

var ownersList = &list[agent.OwnerView]{
	endpoint: adminapi.Owners, noun: "revision",
	short: "List workload revisions and their discovered gRPC services",
	long: `An owner is one revision of a workload, such as a ReplicaSet. NAME is a revision
or a workload.

DISCOVERY is the state of service discovery by reflection. CHANGE shows the
services added or removed since the previous revision.`,
	example: `  # List the revisions of one workload
  fingerpost diagnostics owners -n shop deploy/cart

  # Show where each discovery result came from
  fingerpost diagnostics owners -A -o wide`,
	key: func(o *agent.OwnerView) (string, []string) { return o.Namespace, agentclient.OwnerNames(o) },
	columns: []cli.Column[row[agent.OwnerView]]{
		{Head: "REVISION", Kind: cli.Name, Text: func(r *row[agent.OwnerView]) string { return agentclient.WithoutKind(r.Value.Name) }},
		{Head: "WORKLOAD", Kind: cli.Wide, Text: func(r *row[agent.OwnerView]) string { return agentclient.WorkloadOf(&r.Value) }},
		{Head: "PODS", Text: func(r *row[agent.OwnerView]) string { return fmt.Sprint(len(r.Value.Pods)) }},
		{Head: "DISCOVERY", Text: func(r *row[agent.OwnerView]) string { return r.Value.Knowledge }},
		{Head: "ORIGIN", Kind: cli.Wide, Text: func(r *row[agent.OwnerView]) string { return r.Value.Origin }},
		{Head: "DISCOVERED", Kind: cli.WideIfAny, Text: func(r *row[agent.OwnerView]) string {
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

func describeServices(o *agent.OwnerView) string {
	services := o.Services
	for _, p := range o.Presumed {
		for _, name := range p.Services {
			services = append(services, name+" (inherited)")
		}
	}
	return format.Abbreviate(services)
}

func describeChange(o *agent.OwnerView) string {
	var change []string
	for _, name := range o.Added {
		change = append(change, "+"+name)
	}
	for _, name := range o.Dropped {
		change = append(change, "-"+name)
	}
	return format.Abbreviate(change)
}
