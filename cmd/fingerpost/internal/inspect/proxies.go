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
	"github.com/fingerpost/fingerpost/internal/format"
)

type proxyRow = row[agent.ProxyView]

var proxiesList = &list[agent.ProxyView]{
	endpoint: adminapi.Proxies, noun: "client",
	short: "List the connected Envoys and gRPC clients, and what they accepted",
	long: `NAME is that of a pod or of its workload. CONFIGURATION is synced if the client has accepted all that it was sent. Below the table is what is wrong, or
keeps a client without calls.

CALLS is
  redirected  connections of the pod's applications are redirected to the sidecar
  dialled     an application calls the sidecar's own address
  none        there was no call; the reason is below the table
  unknown     calls would leave no trace; -o json says why
  direct      the client is a proxyless gRPC client, which calls pods itself

TLS is permissive, strict, or uncertified for a permissive sidecar without a valid certificate,
which calls in plaintext. See fingerpost tls status.`,
	key: func(p *agent.ProxyView) (string, []string) {
		namespace, name, ok := strings.Cut(p.ID, "/")
		if !ok {
			return "", []string{p.ID}
		}
		return namespace, []string{name}
	},
	podOf:       func(p *agent.ProxyView) string { return cmp.Or(p.Identity.Pod, p.ID) },
	explainNone: "no sidecar and no gRPC program of its pods is connected to an agent; to have a sidecar, label the calling workload fingerpost.dev/inject=envoy",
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
		"NAMESPACE": {}, // left out
		"CLIENT":    {Head: "ID", Kind: cli.Name, Text: func(r *proxyRow) string { return r.Value.ID }},
	},
	notes: func(rows []proxyRow) []string { return append(describeProblems(rows), adviseRestarts(rows)...) },
}

func init() { register(proxiesList.command) }

// discoveryTypes are the resource types of a client in the order in which they are shown.
var discoveryTypes = []string{"cds", "eds", "lds", "rds", "sds"}

func typeColumn(head string) cli.Column[proxyRow] {
	return cli.Column[proxyRow]{Head: head, Kind: cli.Wide, Text: func(r *proxyRow) string { return describeType(&r.Value, strings.ToLower(head)) }}
}

// describeType says whether the client has accepted the resources of a type.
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

// describeConfiguration returns the worst state of all types that the client asked for.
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

// describeClusters says which clusters the client gets, and how many of them before it asks.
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

// describeProblems returns a line for each rejection, warning and reason for no calls. Clients with the same
// text share a line.
func describeProblems(rows []proxyRow) []string {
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
		add(r, r.Value.State)
		for _, w := range r.Value.Warnings {
			add(r, w)
		}
		for _, name := range discoveryTypes {
			if t := r.Value.Types[name]; t.Nack != nil {
				add(r, fmt.Sprintf("rejected %s: %s", name, t.Nack.Error))
			}
		}
		if r.Value.Calls.State == agent.CallsNone {
			add(r, "calls none: "+r.Value.Calls.Reason)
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

// adviseRestarts returns the commands that replace outdated sidecars.
func adviseRestarts(rows []proxyRow) []string {
	var commands []string
	for i := range rows {
		if command := rows[i].Value.Restart; command != "" && !slices.Contains(commands, "  "+command) {
			commands = append(commands, "  "+command)
		}
	}
	if len(commands) == 0 {
		return nil
	}
	return append([]string{"to replace outdated sidecars:"}, commands...)
}
