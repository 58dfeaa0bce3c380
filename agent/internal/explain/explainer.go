//go:build linux

// Package explain reports where a call is routed, which pods are excluded, and how to fix a failure. It backs the
// explain, proxies and wait commands, and only reads the state of other components.
//
// [Explainer] holds references to those components. Each request about a call, pod or workload becomes a query, which
// may also fetch a few objects from the API server. All text is built as a [phrase], which records the namespaces that
// it mentions, so that a [restriction] can redact it.
package explain

import (
	"context"
	"time"

	"github.com/fingerpost/fingerpost/agent/collect"
	"github.com/fingerpost/fingerpost/agent/internal/callhistory"
	"github.com/fingerpost/fingerpost/agent/internal/cluster/nodes"
	"github.com/fingerpost/fingerpost/agent/internal/kernel"
	"github.com/fingerpost/fingerpost/agent/internal/peering"
	"github.com/fingerpost/fingerpost/agent/internal/publish"
	"github.com/fingerpost/fingerpost/agent/journal"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/agent/learn"
	"github.com/fingerpost/fingerpost/agent/report"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/internal/text/suggest"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// Explainer builds explanations. Its fields must be set before first use and are read-only afterwards. It is safe for
// concurrent use.
type Explainer struct {
	Source       kube.Source
	Store        *kube.Store
	Directory    *nodecache.Directory
	Collector    *collect.Collector
	Compiler     *resources.Compiler
	Publisher    *publish.Publisher
	Server       *ads.Server
	Watcher      *report.Watcher
	Dependencies *learn.Dependencies
	History      *callhistory.History
	DecisionLog  *journal.Journal
	Paths        *kernel.Paths
	Redirection  *kernel.Redirection   // nil: --redirect is not set
	Bypasses     *kernel.BypassMonitor // nil without Redirection
	Strict       *kernel.Strict
	Peering      *peering.Peering
	Health       *health.Registry
	Nodes        *nodes.Nodes
	Reports      CallReports // nil: no sidecar can report calls
	// Problems returns the current problems of the agent and its node's workloads.
	Problems func() []diagnosis.Problem

	Node          string         // this agent's node
	AgentPod      nodecache.Name // empty if unknown
	ClusterDomain string
	EgressPort    int    // the sidecars' egress port
	SidecarImage  string // the image that injection adds to new pods

	// Started is when the agent started.
	Started time.Time

	// Pools returns the pools that this node's sidecars call. It may be nil.
	Pools func(context.Context) []callstats.Pool
	// Fallbacks returns what a pod ("namespace/name") sent to ClusterIPs while it had no agent.
	Fallbacks func(pod string) callstats.Fallbacks
	// NotReady returns why the agent is not serving clients yet, or "" once it is.
	NotReady func() string
	// KnowsAllNames reports whether the agent has synced, so that an unknown name does not exist in the cluster.
	KnowsAllNames func() bool
	// IsExportIgnored reports whether --export-from blocks the owner's export to a namespace. An empty namespace
	// matches any.
	IsExportIgnored func(o *nodecache.Owner, to string) bool
}

// setNode records the pod's node in out if it is not this agent's node.
func (e *Explainer) setNode(out *Explanation, node string) {
	if node != e.Node {
		out.OtherNode = node
	}
}

// errNotFound returns the error for an unknown object, with a suggestion picked from similar.
func (e *Explainer) errNotFound(kind phrase, name string, hint phrase, similar []string) error {
	if !e.Source.Status().Synced {
		return errorf("%s %s not found: cache not synced", kind, qualified(name))
	}
	if meant := suggest.Closest(name, similar); meant != "" {
		hint += phrasef("; did you mean %s?", qualified(meant))
	}
	return errorf("%s %s not found%s", kind, qualified(name), hint)
}

// Services publishes pending directory changes and returns all gRPC services.
func (e *Explainer) Services() []resources.ServiceView {
	e.Publisher.PublishChanges()
	return e.Compiler.Services()
}

func (e *Explainer) resolve(namespace, authority, service string) resources.Resolution {
	return e.Compiler.Resolve(e.Directory, namespace, authority, service)
}

// describeKnowledge returns an owner's discovery state and, if discovery is incomplete, the reason.
func (e *Explainer) describeKnowledge(o *nodecache.Owner) phrase {
	return joinReason(plain(o.Knowledge.String()), relayed(format.Reason(o, e.Peering.OnlyNode())))
}

// describeCollect returns an owner's discovery state with its origin and time.
func (e *Explainer) describeCollect(o *nodecache.Owner) phrase {
	text := e.describeKnowledge(o)
	switch {
	case o.Origin == nodecache.OriginDeclared:
		text += ", declared by pod annotations"
	case o.Info != nil:
		text += phrasef(", discovered by %s at %s", e.describeOrigin(o), age(o.Info.Collected))
		if o.Info.Pod != "" {
			text += " from pod " + relayed(o.Info.Pod)
		}
	}
	if o.Info != nil && len(o.Info.Variants) > 0 {
		text += "; its pods serve different services: " + plural(len(o.Info.Variants), "variant")
	}
	return text
}

// describeOrigin names the source of an owner's discovery result. o.Info must not be nil.
func (e *Explainer) describeOrigin(o *nodecache.Owner) phrase {
	if x := e.Peering.Exchange(); x != nil && o.Info.Origin == nodecache.OriginPeer && x.Author(o.Key) != "" {
		return phrasef("the peer agent on node %s", plain(x.Author(o.Key)))
	}
	return plain(o.Info.Origin)
}

// describeExport lists the namespaces to which an owner exports its services. It returns "" if there are none.
func (e *Explainer) describeExport(o *nodecache.Owner) phrase {
	switch {
	case e.IsExportIgnored(o, ""):
		return phrasef("exports of %s are ignored: namespace %s is not listed in the agents' --export-from",
			ownerName(o), namespaceName(o.Workload.Namespace))
	case len(o.Export) > 0:
		return phrasef("%s exports to %s", ownerName(o), join(each(o.Export, namespaceName), ", "))
	}
	return ""
}

// describeInherited names the revision from which an owner inherits a service.
func (e *Explainer) describeInherited(o *nodecache.Owner, s *nodecache.InheritedService) phrase {
	return phrasef("inherited from %s (%s) because discovery has not ruled it out: %s",
		plain(s.Name), ownerKey(o, s.From), e.describeKnowledge(o))
}

// describeState returns the state of a gRPC service's endpoint, including any problem with its node.
func (e *Explainer) describeState(ep *resources.EndpointView, service string) phrase {
	state := plain(ep.State)
	if o := e.Directory.Owner(ep.Owner); o != nil && o.InheritedService(service) != nil && ep.State == resources.StateInherited {
		state = e.describeInherited(o, o.InheritedService(service))
	}
	if ep.NodeLost {
		state += "; its node is unreachable from all agents"
	}
	if ep.NodeNotReady {
		state += "; its node is NotReady but reachable"
	}
	return state
}

// describeDependency lists the clusters that a pod's declared dependency resolves to.
func (e *Explainer) describeDependency(namespace string, d nodecache.Dependency) (text phrase, isResolved bool) {
	clusters, reason := e.Compiler.DependencyClusters(e.Directory, namespace, d)
	text = phrasef("declares a dependency on %s", dependencyName(d))
	if len(clusters) > 0 {
		text += ", via " + abbreviate(each(clusters, clusterName), 5)
	}
	return joinReason(text, relayed(reason)), reason == ""
}

// describePort returns a pod port's protocol and gRPC services.
func describePort(p *nodecache.PortInfo) phrase {
	var names []string
	for _, s := range p.Services {
		names = append(names, s.Name)
	}
	if len(names) == 0 {
		return joinReason(plain(p.State), relayed(p.Detail))
	}
	return joinReason(plain(p.State), list(names))
}

// describeTargetPorts lists the pod ports that a Service targets.
func describeTargetPorts(s *nodecache.ServicePorts) phrase {
	switch {
	case s.AnyPort:
		return "which targets all ports"
	case len(s.Ports) == 0:
		return "which targets no TCP port"
	}
	return "which targets port " + joinPorts(s.Ports)
}
