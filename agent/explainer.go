//go:build linux

package agent

import (
	"context"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/admin"
	"github.com/fingerpost/fingerpost/agent/internal/explain"
	"github.com/fingerpost/fingerpost/nodecache"
)

// newExplainer wires up the explainer. All other components must already exist.
func (a *Agent) newExplainer() *explain.Explainer {
	return &explain.Explainer{
		Source: a.source, Store: a.store, Directory: a.directory, Collector: a.collector,
		Compiler: a.compiler, Publisher: a.publisher, Server: a.server,
		Watcher: a.watcher, Dependencies: a.dependencies, History: a.history, DecisionLog: a.decisionLog,
		Paths: a.paths, Redirection: a.redirection, Peering: a.peering, Health: a.health, Nodes: a.nodes,
		Strict:    a.strict,
		Bypasses:  a.features.Bypasses,
		Fallbacks: a.calls.Fallbacks,
		Reports:   a.calls,
		Problems:  func() []Problem { return a.problems(a.explainer.Proxies()) },
		Pools:     a.balancer.Pools,
		Started:   time.Now(),

		Node: a.config.nodeName(), AgentPod: nodecache.Name{Namespace: a.config.LeaseNamespace, Name: a.config.PodName},
		ClusterDomain: a.domain, EgressPort: a.config.EgressPort, SidecarImage: a.config.SidecarImage,

		NotReady: func() string {
			if state, reason := a.readinessState(); state != gateOpen {
				return reason
			}
			return ""
		},
		KnowsAllNames: a.stages.KnowsAllNames, IsExportIgnored: a.exportIsIgnored,
	}
}

// newAdminAPI wires up the admin API. The explainer and the monitor of outages must already exist.
func (a *Agent) newAdminAPI() *admin.API {
	return &admin.API{
		Node: a.config.nodeName(), Source: a.source, Stages: a.stages, Store: a.store, Directory: a.directory,
		Collector: a.collector, Peering: a.peering, Nodes: a.nodes, Server: a.server, Handover: a.handover,
		Calls: a.calls, History: a.history, Balancer: a.balancer, Zones: a.zones,
		Paths: a.paths, Bypasses: a.features.Bypasses, TLS: a.tlsStatus(),
		Explainer: a.explainer, Decisions: a.decisionLog, Watcher: a.watcher, Outages: a.outages, Metrics: a.registry,
		Wait: a.wait, Problems: a.problems,

		Status: func() any { return a.Status() },
		Readiness: func(ctx context.Context) Readiness {
			if err := a.Ready(ctx); err != nil {
				return Readiness{Reason: err.Error()}
			}
			return Readiness{Ready: true, Reason: a.missingOwners()}
		},
	}
}

// wait serves /wait.
func (a *Agent) wait(service string) explain.Waited {
	if s := a.Status(); !s.Source.Synced || s.Gate != gateOpen || s.Source.Error != "" {
		return explain.Waited{Reason: s.Trouble(), Failed: s.Source.Synced && s.Gate == gateOpen}
	}
	return a.explainer.Wait(service)
}

// exportIsIgnored reports whether --export-from blocks an owner's export to a namespace. An empty namespace matches
// any.
func (a *Agent) exportIsIgnored(o *nodecache.Owner, to string) bool {
	if namespaces, all, _ := a.config.exportingNamespaces(); all || slices.Contains(namespaces, o.Workload.Namespace) {
		return false
	}
	if o.Export == nil {
		return a.config.ExportDefault == "all"
	}
	return slices.ContainsFunc(o.Export, func(ns string) bool {
		return ns == nodecache.ExportAll || ns == to || to == "" && ns != nodecache.ExportNone
	})
}
