package traffic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/internal/text/shell"
)

// client is a connected xDS client.
type client struct {
	ID    string // NAMESPACE/POD
	Agent string // the client's node; empty for the local agent
	Calls struct{ State string }
}

// isUsed reports whether connections have reached the client's sidecar.
func (c client) isUsed() bool {
	const dialed = "dialled" // as in the JSON of /proxies
	return c.Calls.State == agent.CallsRedirected || c.Calls.State == dialed
}

// withoutSidecar returns the workloads that have pods but no connected client, sorted by namespace and name. Their
// outbound calls are not reported.
func withoutSidecar(owners []agent.OwnerView, clients []client) []callstats.Party {
	isClient := map[string]bool{}
	for _, c := range clients {
		isClient[c.ID] = true
	}
	hasClient := map[callstats.Party]bool{}
	for i := range owners {
		o := &owners[i]
		w := callstats.Party{Namespace: o.Namespace, Workload: agentclient.WorkloadOf(o)}
		for _, pod := range o.Pods {
			hasClient[w] = hasClient[w] || isClient[pod]
		}
	}
	var found []callstats.Party
	for w, has := range hasClient {
		if !has {
			found = append(found, w)
		}
	}
	slices.SortFunc(found, func(a, b callstats.Party) int { return strings.Compare(a.String(), b.String()) })
	return found
}

// findWithoutSidecar fetches the workloads without a sidecar, or nil outside a cluster. It returns an error unless all
// agents respond, because each agent knows only its own clients.
func findWithoutSidecar(ctx context.Context, src *agentclient.Source) ([]callstats.Party, error) {
	if !src.IsCluster() {
		return nil, nil
	}
	var partial error
	clients, err := adminapi.Get[[]client](ctx, src.WithWarnings(func(text string) { partial = errors.New(text) }), adminapi.Proxies, nil)
	if err = cmp.Or(err, partial); err != nil {
		return nil, err
	}
	owners, err := adminapi.Get[[]agent.OwnerView](ctx, src, adminapi.Owners, nil)
	if err != nil {
		return nil, err
	}
	return withoutSidecar(owners, clients), nil
}

// findSilent returns the workloads that have no sidecar and have reported no calls. It returns nil if that is unknown,
// because the result is only a hint.
func findSilent(ctx context.Context, src *agentclient.Source, reports []callstats.Report) []callstats.Party {
	workloads, _ := findWithoutSidecar(ctx, src)
	return exceptCallers(workloads, reports)
}

// exceptCallers removes the Jobs and bare pods that have reported calls. Their sidecars exited when they finished.
func exceptCallers(workloads []callstats.Party, reports []callstats.Report) []callstats.Party {
	callers := callstats.Group(reports, func(r *callstats.Row) string { return r.Caller.String() })
	return slices.DeleteFunc(workloads, func(w callstats.Party) bool {
		kind, _, _ := strings.Cut(w.Workload, "/")
		return callers[w.String()] != nil && slices.Contains([]string{"Job", "CronJob", "Pod"}, kind)
	})
}

// describeWithoutSidecar returns a note about the workloads that have no sidecar, with the command to add one, or nil.
// It covers the workloads named in args, followed by the others in the namespace.
func describeWithoutSidecar(workloads []callstats.Party, namespace string, args []string) []string {
	var named, others []callstats.Party
	for _, w := range workloads {
		s := side{w.Namespace, workloadNames(w)}
		switch {
		case slices.ContainsFunc(args, func(arg string) bool { return s.isNamed(arg, namespace) }):
			named = append(named, w)
		case w.Namespace == namespace:
			others = append(others, w)
		}
	}
	all := append(named, others...)
	if len(all) == 0 {
		return nil
	}
	who, have := shortParty(all[0], namespace), "has"
	if n := len(all) - 1; n > 0 {
		who, have = who+" and "+format.Plural(n, "other"), "have"
	}
	return []string{fmt.Sprintf("%s %s no connected sidecar, so outbound calls are not reported; %s",
		who, have, adviseSidecar(all[0]))}
}

// adviseSidecar returns instructions for adding a sidecar to a workload.
func adviseSidecar(w callstats.Party) string {
	kind, name, _ := strings.Cut(w.Workload, "/")
	switch kind {
	case "Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "CronJob", "Rollout":
		return "to add one: " +
			shell.Command("kubectl -n %s label %s %s fingerpost.dev/inject=envoy", w.Namespace, strings.ToLower(kind), name)
	}
	return "to add one, recreate the pod with the label fingerpost.dev/inject=envoy"
}
