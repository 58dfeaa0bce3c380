package inspect

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

type proxyRow = row[agent.ProxyView]

var proxiesList = &list[agent.ProxyView]{
	endpoint: adminapi.Proxies, noun: "client",
	short: "List connected sidecars and proxyless gRPC clients",
	long: `NAME is a pod or a workload. CONFIGURATION is synced if the client has accepted
all xDS updates. Notes below the table describe problems, such as connections
that bypass a sidecar.

CALLS shows how the application's calls reach the client:

  redirected  connections are redirected to the sidecar
  dialled     the application dials the sidecar's address, 127.0.0.1:15001
  none        the sidecar has seen no outbound calls; a note gives the reason
  unknown     calls cannot be detected; -o json gives the reason
  direct      the client is a proxyless gRPC client

TLS is the mTLS mode: permissive, strict, or uncertified (a permissive sidecar
that has no valid certificate and uses plaintext). See "fingerpost tls status".

For outdated sidecars, the notes give the command that restarts the workload.
If its kind has no rolling restart, they give a command for each pod: run these
one at a time.

The notes also list the ports that pods connect to and that are not marked as
gRPC, each with the command that marks it.`,
	example: `  # List the clients in all namespaces
  fingerpost proxies -A

  # Show the status of each xDS resource type for one workload
  fingerpost proxies -n shop deploy/web -o wide`,
	key: func(p *agent.ProxyView) (string, []string) {
		namespace, name, ok := strings.Cut(p.ID, "/")
		if !ok {
			return "", []string{p.ID}
		}
		return namespace, []string{name}
	},
	podOf: func(p *agent.ProxyView) string { return cmp.Or(p.Identity.Pod, p.ID) },
	emptyHint: "no sidecar or proxyless gRPC client is connected to an agent; " +
		"to inject a sidecar, label the calling workload fingerpost.dev/inject=envoy",
	columns: []cli.Column[proxyRow]{
		{Head: "CLIENT", Kind: cli.Name, Text: func(r *proxyRow) string { return r.names[0] }},
		{Head: "NODE", Kind: cli.IfAny, Text: func(r *proxyRow) string { return r.Agent }},
		{Head: "AUTHENTICATED", Kind: cli.Wide, Text: func(r *proxyRow) string { return describeIdentity(&r.Value) }},
		{Head: "CONFIGURATION", Text: func(r *proxyRow) string { return describeConfiguration(&r.Value) }},
		{Head: "CALLS", Text: func(r *proxyRow) string { return r.Value.Calls.State }},
		{Head: "TLS", Kind: cli.IfAny, Text: func(r *proxyRow) string { return r.Value.TLS }},
		{Head: "CONNECTED", Kind: cli.Age, Text: func(r *proxyRow) string { return time.Since(r.Value.Connected).Round(time.Second).String() }},
		{Head: "OUTDATED", Kind: cli.IfAny, Text: func(r *proxyRow) string { return map[bool]string{true: "yes"}[len(r.Value.Outdated) > 0] }},
		{Head: "PROTOCOL", Kind: cli.Wide, Text: func(r *proxyRow) string { return map[bool]string{true: "delta", false: "sotw"}[r.Value.Delta] }},
		{Head: "CLUSTERS", Kind: cli.Wide, Text: func(r *proxyRow) string { return describeClusters(&r.Value) }},
		typeColumn("CDS"), typeColumn("EDS"), typeColumn("LDS"), typeColumn("RDS"),
	},
	onNode: map[string]cli.Column[proxyRow]{
		"NAMESPACE": {}, // omitted
		"CLIENT":    {Head: "ID", Kind: cli.Name, Text: func(r *proxyRow) string { return r.Value.ID }},
	},
	notes: func(rows []proxyRow) []string {
		return slices.Concat(cli.ProblemLines(problemsOfClients(rows)), describeClients(rows),
			adviseRestarts(rows), adviseMarking(rows))
	},
}

// discoveryTypes lists the xDS resource types in display order.
var discoveryTypes = []string{"cds", "eds", "lds", "rds", "sds", "ecds"}

func typeColumn(head string) cli.Column[proxyRow] {
	return cli.Column[proxyRow]{Head: head, Kind: cli.Wide, Text: func(r *proxyRow) string { return describeType(&r.Value, strings.ToLower(head)) }}
}

// describeType returns the client's sync state for one resource type.
func describeType(p *agent.ProxyView, name string) string {
	t, ok := p.Types[name]
	switch {
	case !ok || t.Sent == "":
		return "not sent"
	case t.Nack != nil:
		if n := len(t.Withheld) + t.Suspects; n > 0 {
			return fmt.Sprintf("rejected (%d withheld)", n)
		}
		return "rejected"
	case t.Sent == t.Acked:
		return "synced"
	}
	return "stale"
}

// describeConfiguration returns the worst sync state among the types that the client subscribed to.
func describeConfiguration(p *agent.ProxyView) string {
	worst := ""
	for _, name := range discoveryTypes {
		t, asked := p.Types[name]
		if !asked {
			continue
		}
		switch state := describeType(p, name); {
		case t.Sent != "" && t.Nack != nil:
			return state
		case worst == "" || state != "synced":
			worst = state
		}
	}
	return worst
}

func describeIdentity(p *agent.ProxyView) string {
	switch p.Identity.Pod {
	case "":
		return "no"
	case p.ID:
		return p.Identity.Method
	}
	return p.Identity.Method + ": " + p.Identity.Pod
}

// describeClusters returns the client's cluster mode and the number of preloaded clusters by origin.
func describeClusters(p *agent.ProxyView) string {
	counts := map[string]int{}
	for _, u := range p.Upstreams {
		counts[u.Origin]++
	}
	var parts []string
	for _, origin := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprintf("%d %s", counts[origin], origin))
	}
	if len(parts) == 0 {
		return p.Clusters
	}
	return fmt.Sprintf("%s (%s)", p.Clusters, strings.Join(parts, ", "))
}

// problemsOfClients merges the problems of the clients.
func problemsOfClients(rows []proxyRow) []diagnosis.Problem {
	var all []diagnosis.Problem
	for i := range rows {
		client := &rows[i].Value
		for _, p := range client.Diagnose() {
			all = append(all, p.For(diagnosis.Pod(client.ID)))
		}
	}
	return diagnosis.Merge(all)
}

// describeClients returns the facts that have no column, one per line. Clients with the same fact share a line.
func describeClients(rows []proxyRow) []string {
	clients := map[string][]string{}
	var texts []string
	add := func(r *proxyRow, text string) {
		if text == "" {
			return
		}
		if clients[text] == nil {
			texts = append(texts, text)
		}
		clients[text] = append(clients[text], r.Value.ID)
	}
	for i := range rows {
		r := &rows[i]
		if r.Value.Calls.State == agent.CallsNone {
			add(r, "no calls: "+r.Value.Calls.Reason)
		}
		for _, note := range r.Value.Fallbacks.Notes() {
			add(r, note)
		}
		for _, p := range otherUnmarkedPorts(&r.Value) {
			add(r, "connects to the unmarked "+p.String())
		}
		for _, p := range r.Value.Detected {
			add(r, "load-balances "+p.String()+", on which HTTP/2 was detected")
		}
		if why := r.Value.UnmarkedUnknown; why != "" {
			add(r, "cannot list all unmarked ports: "+why)
		}
		if len(r.Value.Outdated) > 0 {
			add(r, "outdated: "+strings.Join(r.Value.Outdated, "; "))
		}
	}
	for i, text := range texts {
		who := clients[text][0]
		if n := len(clients[text]) - 1; n > 0 {
			who += " and " + format.Plural(n, "other")
		}
		texts[i] = who + ": " + text
	}
	return texts
}

// otherUnmarkedPorts returns the client's unmarked ports, except those whose command is part of one of its problems.
func otherUnmarkedPorts(client *agent.ProxyView) []agent.UnmarkedPortView {
	return slices.DeleteFunc(slices.Clone(client.Unmarked), func(port agent.UnmarkedPortView) bool {
		return slices.ContainsFunc(client.Problems, func(p diagnosis.Problem) bool {
			return p.Command != "" && p.Command == port.Command
		})
	})
}

// adviseRestarts returns the commands that replace outdated sidecars.
func adviseRestarts(rows []proxyRow) []string {
	var commands []string
	for i := range rows {
		commands = append(commands, rows[i].Value.Restart)
	}
	return listCommands("to replace outdated sidecars:", commands)
}

// adviseMarking returns the commands that mark the unmarked ports, grouped by their warnings.
func adviseMarking(rows []proxyRow) (lines []string) {
	commands := map[string][]string{}
	for i := range rows {
		for _, p := range otherUnmarkedPorts(&rows[i].Value) {
			commands[p.Warning] = append(commands[p.Warning], p.Command)
		}
	}
	for _, warning := range slices.Sorted(maps.Keys(commands)) {
		heading := "if an unmarked port serves gRPC, mark it"
		if warning != "" {
			heading += " (" + warning + ")"
		}
		lines = append(lines, listCommands(heading+":", commands[warning])...)
	}
	return lines
}

// listCommands returns the heading and the distinct, non-empty commands, or nothing if there are none.
func listCommands(heading string, commands []string) []string {
	var lines []string
	for _, command := range commands {
		if command != "" && !slices.Contains(lines, "  "+command) {
			lines = append(lines, "  "+command)
		}
	}
	if len(lines) == 0 {
		return nil
	}
	return append([]string{heading}, lines...)
}
