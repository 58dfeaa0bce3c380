//go:build linux

package agent

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/fingerpost/fingerpost/agent/internal/balance"
	"github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/agent/internal/calls/workloads"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

func init() {
	handle(adminapi.Calls, (*Agent).viewCalls)
	handle(adminapi.CallHistory, func(a *Agent, r *http.Request) (any, error) { return a.history.All(r.FormValue("only")), nil })
	handle(adminapi.RecentCalls, (*Agent).recentCalls)
	handle(adminapi.UnusedMethods, (*Agent).viewUnused)
	handle(adminapi.InboundCalls, (*Agent).inboundCalls)
}

// newCalls creates the receiver of call metrics. The components that it uses must already exist.
func (a *Agent) newCalls() *calls.Receiver {
	o := calls.Options{
		Node: a.config.nodeName(), ClusterDomain: a.domain, Directory: a.directory, Store: a.store,
		Stages:    a.stages,
		Authorize: func(ctx context.Context) error { _, err := a.server.Caller(ctx); return err },
		IsTokenOf: a.certificates.IsTokenOf,
		Enforces:  a.strict.Enforces,
		Providers: a.compiler.Providers,
		Silent:    a.silentClients,
		Failed:    a.verifyUnimplemented,
		Served:    a.collector.ReportServed,
		SetTap:    a.publisher.SetTap,
		Usage:     a.observeUsage,
		Used:      a.history.Use,
		Observe:   a.balancer.Observe, RequireAuthentication: a.features.IdentityEnabled,
		Series: a.config.CallSeries, StateDir: a.config.StateDir,
		Health: a.health, Logger: a.stateLog, Metrics: a.registry,
	}
	o.OpenTunnels, o.Unrecorded = a.features.Tunnels.Report, a.unrecordedClients
	o.OpenStreams, o.Unserved = a.balancer.SetStreams, a.publisher.KeepClusters
	o.Waiting = a.publisher.WakeClusters
	o.CalledByName = func(namespace, service string) { a.watcher.NoteCallByName(namespace, service) } // it is created later
	o.ObserveLoads, o.LoadReports = a.balancer.ObserveLoads, a.balancer.LoadReports()
	o.ConnectionFailed = a.server.ReportConnectionFailure
	if a.redirection != nil {
		o.Destination = a.redirection.Destination
	}
	return calls.New(o)
}

// viewCalls serves [adminapi.Calls].
func (a *Agent) viewCalls(*http.Request) ([]callstats.Report, error) {
	report := a.calls.Report()
	a.zones.SetShares(report.Rows)
	a.outages.MarkFailing(report.Connections)
	workloads.NewLookup(a.store).UpdateReport(&report)
	report.Unbalanced = a.features.Bypasses.Unbalanced()
	report.Headless = a.features.Bypasses.Headless()
	report.Problems = a.problems(a.explainer.Proxies())
	return []callstats.Report{report}, nil
}

// countZones implements [balance.Options.Count]. As in the call metrics, a call counts only for its last attempt.
func (a *Agent) countZones(pod string, c *balance.Call, n float64) {
	if !c.Hidden {
		a.zones.Count(pod, c.Addr, n)
	}
}

// silentClients returns the connected clients that do not report call metrics, without duplicates.
func (a *Agent) silentClients() []callstats.Silent {
	var silent []callstats.Silent
	for _, c := range a.server.Clients() {
		if client, ok := whyUnrecorded(c.Node, nil); ok {
			kind, _ := resources.ParseClient(c.Node)
			client.Proxyless = kind.Proxyless
			silent = append(silent, client)
		}
	}
	return sortClients(silent)
}

// recentCalls serves /calls/recent.
func (a *Agent) recentCalls(r *http.Request) (any, error) {
	q, err := callstats.ParseRecentQuery(r.URL.Query())
	if err != nil {
		return nil, err
	}
	for _, pod := range q.Tap {
		a.calls.Tap(pod)
	}
	recent, _ := a.calls.Recent(q.Since)
	selected, lookup := []callstats.Call{}, workloads.NewLookup(a.store)
	for _, c := range recent {
		c.Caller, c.Callee = lookup.Display(c.Caller), lookup.Display(c.Callee)
		if q.Matches(&c) {
			selected = append(selected, c)
		}
	}
	return callstats.LastRecent(selected), nil
}

// defaultUnusedDays is the default number of days without calls after which a method counts as unused.
const defaultUnusedDays = 30

// viewUnused serves /calls/unused. With methods=false it returns only what reveals uncounted calls: that
// differs per node, whereas all agents return the same methods.
func (a *Agent) viewUnused(r *http.Request) (callstats.Unused, error) {
	days := defaultUnusedDays
	if text := r.FormValue("days"); text != "" {
		var err error
		if days, err = strconv.Atoi(text); err != nil || days < 1 {
			return callstats.Unused{}, fmt.Errorf("invalid days=%q: must be a positive integer", text)
		}
	}
	var owners []*nodecache.Owner
	only := r.FormValue("only")
	if r.FormValue("methods") != "false" {
		owners = slices.DeleteFunc(a.directory.Owners(), func(o *nodecache.Owner) bool { return only != "" && o.Workload.Namespace != only })
	}
	unused := a.history.Unused(owners, days)
	unused.Silent = append(unused.Silent, a.calls.Unrecorded(days)...)
	unused.Silent = append(unused.Silent, a.withoutOpenCalls()...)
	unused.Tunneled, unused.ServingHTTP = a.calls.TunneledGRPC(only, days), a.calls.ServingHTTP(only, days)
	workloads.NewLookup(a.store).UpdateUnused(&unused)
	return unused, nil
}

// unrecordedClients returns the connected clients whose calls are missing from the call history.
func (a *Agent) unrecordedClients(withTools bool) (clients []callstats.Silent) {
	for _, c := range a.server.Clients() {
		if silent, ok := whyUnrecorded(c.Node, &c.Identity); ok && (withTools || !isTool(c.Node)) {
			clients = append(clients, silent)
		}
	}
	return sortClients(clients)
}

// whyUnrecorded returns why a client's calls are missing from the call history, or false if they are not. A nil
// identity is not checked.
func whyUnrecorded(node *corev3.Node, identity *ads.Identity) (callstats.Silent, bool) {
	client, err := resources.ParseClient(node)
	if err != nil {
		return callstats.Silent{}, false
	}
	reports, why := client.ReportsCalls()
	if reports && identity != nil && identity.Pod == "" {
		reports, why = false, calls.Unauthenticated+": "+identity.Reason
	}
	return callstats.Silent{Client: client.Namespace + "/" + client.Pod, Reason: why}, !reports
}

// isTool reports whether an xDS client is neither Envoy nor a gRPC library. That is usually a diagnostic tool, which is
// not worth remembering after it disconnects.
func isTool(node *corev3.Node) bool {
	client, _ := resources.ParseClient(node)
	return !client.Proxyless && node.GetUserAgentName() != "envoy"
}

// withoutOpenCalls returns the connected sidecars that report a call only when it ends.
func (a *Agent) withoutOpenCalls() (clients []callstats.Silent) {
	const reason = "open streams are missing because the sidecar's bootstrap is from an older release; restart the pod"
	for _, c := range a.server.Clients() {
		client, err := resources.ParseClient(c.Node)
		if reports, _ := client.ReportsCalls(); err == nil && reports && !bootstrapversion.Of(client.Shape).ReportsOpenCalls {
			clients = append(clients, callstats.Silent{Client: client.Namespace + "/" + client.Pod, Reason: reason})
		}
	}
	return sortClients(clients)
}

// sortClients sorts clients by name, and removes duplicates.
func sortClients(clients []callstats.Silent) []callstats.Silent {
	slices.SortFunc(clients, func(a, b callstats.Silent) int { return strings.Compare(a.Client, b.Client) })
	return slices.Compact(clients)
}

// inboundCalls serves [adminapi.InboundCalls].
func (a *Agent) inboundCalls(r *http.Request) (any, error) {
	days, err := strconv.Atoi(r.FormValue("days"))
	if err != nil || days < 0 || days > authz.MaxDays || r.FormValue("namespace") == "" {
		return nil, fmt.Errorf("invalid query: requires namespace=NAME and days=N, with N between 0 and %d", authz.MaxDays)
	}
	namespace := r.FormValue("namespace")
	return a.calls.Inbound(namespace, days, a.history.All(namespace).Uses)
}
