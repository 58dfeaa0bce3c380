package inspect

import (
	"fmt"
	"time"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/agent/peer"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/adminapi"
)

type peerRow = row[agent.PeerView]

var peersList = &list[agent.PeerView]{
	endpoint: adminapi.Peers, noun: "agent of node", ofNodes: true,
	short: "List the agents of the cluster, and the state of their connections",
	long: `The agent of this node lists the agents that it knows; of a cluster, each AGENT lists itself and those with
which it exchanges what workloads serve. The relays of a large cluster are in status NODE.

An agent is connected to few others. STATE idle means that there is no reason for a
connection. RECORDS counts the owners whose services that agent collected, even if another
agent sent the record. Part peers of fingerpost status says whether this agent exchanges
records.`,
	key: func(p *agent.PeerView) (string, []string) { return "", []string{p.Node, p.Address} },
	columns: []cli.Column[peerRow]{
		{Head: "AGENT", Kind: cli.IfAny, Text: func(r *peerRow) string { return r.Agent }},
		{Head: "NODE", Kind: cli.Name, Text: func(r *peerRow) string { return r.Value.Node }},
		{Head: "ZONE", Kind: cli.WideIfAny, Text: func(r *peerRow) string { return r.Value.Zone }},
		{Head: "ADDRESS", Kind: cli.Wide, Text: func(r *peerRow) string { return r.Value.Address }},
		{Head: "STATE", Text: func(r *peerRow) string { return r.Value.State }},
		{Head: "RECORDS", Kind: cli.Wide, Text: func(r *peerRow) string { return fmt.Sprint(r.Value.Records) }},
		{Head: "LAST CONTACT", Kind: cli.Age, Text: func(r *peerRow) string {
			switch {
			case r.Value.State == string(peer.StateSelf):
				return ""
			case r.Value.LastContact == nil:
				return "never"
			}
			return time.Since(*r.Value.LastContact).Round(time.Second).String() + " ago"
		}},
		{Head: "LAST ERROR", Kind: cli.IfAny, Text: func(r *peerRow) string { return r.Value.LastError }},
	},
}

func init() { register(peersList.command) }
