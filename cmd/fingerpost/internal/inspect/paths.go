package inspect

import (
	"cmp"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/adminapi"
)

type pathRow = row[agent.PathView]

var pathsList = &list[agent.PathView]{
	endpoint: adminapi.Paths, noun: "pod or address",
	short: "List the network paths to endpoints, and what was observed of connections",
	long: `The paths lead from this node, or FROM each node, to the endpoints of services, and to all other
destinations of connections.

CLASS is host (the node's own address), local (a pod of this node), not wired (the same, and no route
leads to it), same-l2 (no router between), gateway, tunnel, unknown or unreachable. COST is
the latest round trip, or what is usual for the class. OK and FAILED count connections since
the agent began to observe them. RTT is the last round trip of a SYN. RETRANSMITS counts
segments that were sent again. Parts path and observe of fingerpost status say whether the
kernel provides all this.`,
	key: func(p *agent.PathView) (string, []string) {
		host, _, _ := net.SplitHostPort(p.Address)
		if namespace, pod, ok := strings.Cut(p.Pod, "/"); ok {
			return namespace, []string{pod, host, p.Address}
		}
		return "", []string{cmp.Or(host, p.Address), p.Address}
	},
	podOf: func(p *agent.PathView) string { return p.Pod },
	columns: []cli.Column[pathRow]{
		{Head: "TO", Kind: cli.Name, Text: func(r *pathRow) string { return r.names[0] }},
		{Head: "PORT", Text: func(r *pathRow) string { _, port, _ := net.SplitHostPort(r.Value.Address); return port }},
		{Head: "ADDRESS", Kind: cli.Wide, Text: func(r *pathRow) string { return r.Value.Address }},
		{Head: "NODE", Kind: cli.Wide, Text: func(r *pathRow) string { return r.Value.Node }},
		{Head: "FROM", Kind: cli.IfAny, Text: func(r *pathRow) string { return r.Agent }},
		{Head: "CLASS", Text: func(r *pathRow) string {
			if r.Value.Wired != nil && !*r.Value.Wired {
				return "not wired"
			}
			return r.Value.Class
		}},
		{Head: "LINK", Kind: cli.Wide, Text: func(r *pathRow) string {
			if r.Value.Via != "" {
				return r.Value.Link + " via " + r.Value.Via
			}
			return r.Value.Link
		}},
		{Head: "COST", Kind: cli.Wide, Text: func(r *pathRow) string {
			if r.Value.CostUS == nil {
				return "none"
			}
			return microseconds(*r.Value.CostUS)
		}},
		observedColumn("OK", cli.Plain, func(o *agent.ObservedView) string { return fmt.Sprint(o.OK) }),
		observedColumn("FAILED", cli.IfAny, describeFailed),
		observedColumn("RTT", cli.Plain, func(o *agent.ObservedView) string {
			if o.RTTLastUS == 0 {
				return ""
			}
			return microseconds(o.RTTLastUS)
		}),
		observedColumn("RETRANSMITS", cli.Wide, func(o *agent.ObservedView) string { return fmt.Sprint(o.Retransmits) }),
		{Head: "REASON", Kind: cli.WideIfAny, Text: func(r *pathRow) string { return r.Value.Reason }},
	},
}

func init() { register(pathsList.command) }

func observedColumn(head string, kind cli.ColumnKind, text func(*agent.ObservedView) string) cli.Column[pathRow] {
	return cli.Column[pathRow]{Head: head, Kind: kind, Text: func(r *pathRow) string {
		if r.Value.Observed == nil {
			return ""
		}
		return text(r.Value.Observed)
	}}
}

func describeFailed(o *agent.ObservedView) string {
	var failed []string
	for _, f := range []struct {
		n    uint64
		what string
	}{{o.Refused, "refused"}, {o.TimedOut, "timed out"}, {o.Unreachable, "unreachable"}, {o.GivenUp, "given up"}} {
		if f.n > 0 {
			failed = append(failed, fmt.Sprintf("%d %s", f.n, f.what))
		}
	}
	return strings.Join(failed, ", ")
}

func microseconds(n int64) string { return (time.Duration(n) * time.Microsecond).String() }
