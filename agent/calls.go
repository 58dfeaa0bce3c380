//go:build linux

package agent

import (
	"context"
	"net/netip"
	"slices"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/fingerpost/fingerpost/agent/internal/balance"
	"github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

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

// sortClients sorts clients by name, and removes duplicates.
func sortClients(clients []callstats.Silent) []callstats.Silent {
	slices.SortFunc(clients, func(a, b callstats.Silent) int { return strings.Compare(a.Client, b.Client) })
	return slices.Compact(clients)
}

// verifyUnimplemented triggers rediscovery of a pod that returned UNIMPLEMENTED for a service that it is known to
// serve. Client reports are untrusted, so they have no other effect.
func (a *Agent) verifyUnimplemented(c *calls.Failure) {
	to, err := netip.ParseAddrPort(c.Address)
	if err != nil || c.Status != "UNIMPLEMENTED" || c.ReasonCode != "" { // a reason means that the sidecar responded, not the server
		return
	}
	service, _, _ := strings.Cut(c.Method, "/")
	r := a.store.Pod(c.Callee.Namespace, c.Callee.Pod)
	if r == nil {
		return
	}
	if o := a.directory.Owner(r.Owner); o != nil && to.Port() == mtls.Port { // the sidecar's port, not the server's
		for _, t := range o.Targets(service) {
			if t.Pod.UID == r.UID {
				to = t.Addr
			}
		}
	}
	a.collector.ReportUnimplemented(&r.Pod, to.Port(), service)
}
