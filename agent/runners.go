//go:build linux

package agent

import (
	"context"

	"github.com/fingerpost/fingerpost/agent/internal/admin"
	"github.com/fingerpost/fingerpost/agent/internal/kernel"
	"github.com/fingerpost/fingerpost/agent/internal/lifecycle/handover"
	"github.com/fingerpost/fingerpost/agent/internal/lifecycle/keptpods"
	"github.com/fingerpost/fingerpost/agent/internal/lifecycle/process"
	"github.com/fingerpost/fingerpost/agent/internal/problems/limits"
)

// runners lists the agent's goroutines in the direction of the data flow. They start concurrently, so the position in
// the list orders nothing. A runner that depends on another waits for a stage, or for the handover to hold the sockets:
//
//	source ──Listed──▶ publisher, readiness ──Ready──▶ reporting, and the handover requests the sockets
//	handover ──holding──▶ redirection, calls, tls-clients
//
// At shutdown, the handover revokes the sidecars' leases while everything else still runs, and then calls stopOthers.
func (a *Agent) runners(stopOthers func()) []runner {
	c := &a.config
	listed := a.stages.Listed()
	ready := a.stages.Ready()
	holding := a.handover.Holding()
	hasState := c.StateDir != ""
	redirects := a.redirection != nil
	writesEvents := a.writer != nil
	isNodeAgent := c.Source == "kube" && c.ADSSocket == Defaults().ADSSocket

	return []runner{
		// The directory and service discovery.
		{name: "source", runOrFail: a.source.Run},
		{name: "refusal-log", run: a.refusals.run},
		{name: "scheduler", run: a.scheduler.Run},
		{name: "collector", run: a.collector.Run},
		{name: "peering", runOrFail: a.peering.Run},
		{name: "node-states", run: func(ctx context.Context) { a.nodes.Follow(ctx, a.log, a.resetter.SetNodeStates) }},
		{name: "expiry", run: a.expire},

		// The clients' configuration, and their reports.
		{name: "publisher", run: func(ctx context.Context) { a.publisher.Run(ctx, listed) }},
		{name: "certificates", run: a.certificates.Run},
		{name: "calls", run: func(ctx context.Context) { a.calls.Run(ctx, holding) }},
		{name: "balancer", run: a.balancer.Run},
		{name: "readiness", after: listed, run: a.becomeReady},

		// State files.
		{name: "checkpoint", run: func(ctx context.Context) {
			a.checkpoint.Run(ctx, a.collector, a.publisher.LearnDependencies)
		}},
		{name: "call-history-file", disabled: !hasState, run: func(ctx context.Context) {
			a.history.Keep(ctx, c.StateDir, a.stateLog)
		}},
		{name: "detected-ports-file", disabled: !hasState, run: func(ctx context.Context) {
			a.detected.Keep(ctx, c.StateDir, a.stateLog)
		}},
		{name: "kept-pods-file", disabled: !hasState, run: func(ctx context.Context) {
			keptpods.Keep(ctx, a.compiler, c.StateDir, a.stateLog)
		}},
		{name: "refused-objects-file", disabled: !hasState, after: ready, run: func(ctx context.Context) {
			limits.Keep(ctx, a.directory.Budget(), c.StateDir, a.stateLog)
		}},

		// The kernel.
		{name: "identity", run: a.authenticator.Run},
		{name: "origins", disabled: a.origins == nil, run: a.origins.Run},
		{name: "paths", run: func(ctx context.Context) { a.paths.Run(ctx, !c.NoObserve, listed, a.ownPod) }},
		{name: "reset", run: a.resetter.Run},
		{name: "strict", run: a.strict.Run},
		{name: "plaintext-callees", run: a.tlsStatus().PruneCallees},
		{name: "strict-drops", run: a.tlsStatus().WatchDrops},
		{name: "sidecar-priority", disabled: a.priority == nil, run: a.priority.Run},
		{name: "tunnels", run: a.features.Tunnels.Run},
		{name: "redirection", disabled: !redirects, run: func(ctx context.Context) {
			a.redirection.Run(ctx, a.publisher, holding, ready)
		}},
		{name: "bypasses", disabled: !redirects, run: a.features.Bypasses.Run},
		{name: "redirection-removal", disabled: redirects || !isNodeAgent, run: func(ctx context.Context) {
			kernel.RemoveRedirection(ctx, c.RedirectDir, holding, a.log)
		}},

		// Servers.
		{name: "handover", stopsFirst: true, runOrFail: func(ctx context.Context) error {
			return a.handover.Run(ctx, a.servers(stopOthers))
		}},
		{name: "own-admin-socket", runOrFail: func(ctx context.Context) error {
			return admin.Serve(ctx, a.ownAdminSocket, admin.NewServer(a.api.Handler()))
		}},
		{name: "own-admin-socket-restore", run: func(ctx context.Context) {
			handover.Restore(ctx, a.ownAdminSocket, a.log)
		}},
		{name: "client-memory", run: func(ctx context.Context) {
			if loaded := &a.clientBudget.Loaded; loaded.Wait(ctx) {
				a.restoreGC()
				process.HalveGCPercentWhile(ctx, loaded)
			}
		}},
		{name: "tls-clients", disabled: a.tlsClients == nil, run: a.serveTLSClients},
		{name: "http", disabled: c.HTTPAddress == "", runOrFail: func(ctx context.Context) error {
			return admin.ListenAndServe(ctx, c.HTTPAddress, a.api.PublicHandler(), a.health, a.log)
		}},

		// Reporting. What the agent learns before it is ready is the initial state, not a change.
		{name: "revision-changes", after: ready, run: a.watcher.Run},
		{name: "outages", after: ready, run: a.outages.Run},
		{name: "event-writer", disabled: !writesEvents, run: a.writer.Run},
		{name: "sizing", disabled: !writesEvents, run: a.sizing.Run},
		{name: "node-events", disabled: !writesEvents, after: ready, run: func(ctx context.Context) {
			a.nodes.Report(ctx, a.writer.Say)
		}},
		{name: "route-statuses", disabled: !writesEvents, after: ready, run: a.routeStatuses.Run},
		{name: "failure-events", disabled: !writesEvents, after: ready, run: a.reportFailures},
		{name: "uninstall-guard", disabled: !writesEvents, after: ready, run: a.guardUninstall},
		{name: "startup-taint", disabled: !c.LiftTaint, run: a.removeStartupTaint},
	}
}
