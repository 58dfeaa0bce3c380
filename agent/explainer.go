//go:build linux

package agent

import (
	"net/http"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/explain"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/nodecache"
)

func init() {
	for _, e := range adminapi.ExplainResource.Endpoints() {
		handle(e, func(a *Agent, r *http.Request) (any, error) {
			return a.explainer.Answer(r.Context(), e.Object, r.URL.Query())
		})
	}
	handle(adminapi.Wait, func(a *Agent, r *http.Request) (Waited, error) { return a.wait(r.FormValue("service")), nil })
}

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

// wait serves /wait.
func (a *Agent) wait(service string) Waited {
	if s := a.Status(); !s.Source.Synced || s.Gate != gateOpen || s.Source.Error != "" {
		return Waited{Reason: s.Trouble(), Failed: s.Source.Synced && s.Gate == gateOpen}
	}
	return Waited(a.explainer.Wait(service))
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
