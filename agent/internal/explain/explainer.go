// Package explain says where a call goes, which pods do not get it, and what to do if it fails. It
// answers fingerpost explain, proxies and wait. It reads what the other parts of the agent know,
// and changes nothing.
//
// [Explainer] holds these parts. Each question about a call, a pod or a workload is a query, which
// may also read a few objects from the API server.
package explain

import (
	"fmt"
	"strings"

	"github.com/fingerpost/fingerpost/agent/collect"
	"github.com/fingerpost/fingerpost/agent/internal/callhistory"
	"github.com/fingerpost/fingerpost/agent/internal/kernel"
	"github.com/fingerpost/fingerpost/agent/internal/nodes"
	"github.com/fingerpost/fingerpost/agent/internal/peering"
	"github.com/fingerpost/fingerpost/agent/internal/publish"
	"github.com/fingerpost/fingerpost/agent/journal"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/agent/learn"
	"github.com/fingerpost/fingerpost/agent/report"
	"github.com/fingerpost/fingerpost/internal/format"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/suggest"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// Explainer answers questions. Its fields are set before the first question and read-only. It is safe
// for concurrent use.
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
	Redirection  *kernel.Redirection // nil: --redirect is not set
	Peering      *peering.Peering
	Health       *health.Registry
	Nodes        *nodes.Nodes
	Reports      CallReports // nil: no sidecar can report calls

	Node          string         // of this agent
	AgentPod      nodecache.Name // empty if it is not known
	ClusterDomain string
	EgressPort    int    // of sidecars
	SidecarImage  string // that is injected

	// NotReady returns why clients get no answers yet; empty if they do.
	NotReady func() string
	// KnowsAllNames reports whether a name that the agent does not know does not exist.
	KnowsAllNames func() bool
	// IsExportIgnored reports whether the owner would export services to callers of a namespace if
	// --export-from allowed it. An empty namespace stands for any.
	IsExportIgnored func(o *nodecache.Owner, to string) bool
}

// setNode says on which node the pod in question runs.
func (e *Explainer) setNode(out *Explanation, node string) {
	if node != e.Node {
		out.OtherNode = node
	}
}

// addDecisions adds the last decisions that keep accepts.
func (e *Explainer) addDecisions(to *Explanation, keep func(*journal.Entry) bool) []journal.Decision {
	const most = 15
	last := e.DecisionLog.Decisions(most, keep)
	for _, d := range last {
		to.addDecision(&d)
	}
	return last
}

func isDecision(f Fact) bool { return f.What != "" && f.What[0] >= '0' && f.What[0] <= '9' }

// problem is the cause of a failure, in a phrase, and what to do about it. The zero problem is
// none.
type problem struct{ cause, advice string }

// errNotFound says that the agent does not know an object. similar are names of which one may be meant.
func (e *Explainer) errNotFound(kind, name, hint string, similar []string) error {
	if !e.Source.Status().Synced {
		return fmt.Errorf("%s %s is not known, and the source has not synced yet", kind, name)
	}
	return fmt.Errorf("there is no %s %s%s%s", kind, name, hint, suggest.DidYouMean(name, similar))
}

// Services returns all gRPC services, with all changes of the directory.
func (e *Explainer) Services() []resources.ServiceView {
	e.Publisher.PublishChanges()
	return e.Compiler.Services()
}

func (e *Explainer) resolve(namespace, authority, service string) resources.Resolution {
	return e.Compiler.Resolve(e.Directory, namespace, authority, service)
}

// describeKnowledge says what is known of an owner, and why not more.
func (e *Explainer) describeKnowledge(o *nodecache.Owner) string {
	return joinReason(o.Knowledge.String(), format.Reason(o, e.Peering.OnlyNode()))
}

// describeCollect says what is known of an owner, from where and since when.
func (e *Explainer) describeCollect(o *nodecache.Owner) string {
	text := e.describeKnowledge(o)
	switch {
	case o.Origin == nodecache.OriginDeclared:
		text += ", declared by its pods"
	case o.Info != nil:
		text += fmt.Sprintf(", learned by %s at %s", e.describeOrigin(o), format.Age(o.Info.Collected))
		if o.Info.Pod != "" {
			text += " from pod " + o.Info.Pod
		}
	}
	if o.Info != nil && len(o.Info.Variants) > 0 {
		text += "; heterogeneous, with " + format.Plural(len(o.Info.Variants), "variant")
	}
	return text
}

// describeOrigin says which agent collected the services of an owner that has an Info.
func (e *Explainer) describeOrigin(o *nodecache.Owner) string {
	if x := e.Peering.Exchange(); x != nil && o.Info.Origin == nodecache.OriginPeer && x.Author(o.Key) != "" {
		return fmt.Sprintf("peer, the agent of node %s,", x.Author(o.Key))
	}
	return string(o.Info.Origin)
}

// describeExport says to which namespaces an owner exports its services; empty if to none.
func (e *Explainer) describeExport(o *nodecache.Owner) string {
	switch {
	case e.IsExportIgnored(o, ""):
		return fmt.Sprintf("%s exports without effect: the agents' --export-from does not list %s", o.Name, o.Workload.Namespace)
	case len(o.Export) > 0:
		return fmt.Sprintf("%s exports to %s", o.Name, strings.Join(o.Export, ", "))
	}
	return ""
}

// describeInherited says from which revision pods of an owner inherit a service.
func (e *Explainer) describeInherited(o *nodecache.Owner, s *nodecache.InheritedService) string {
	return fmt.Sprintf("inherited from %s (%s), since its own collect does not disprove it: %s", s.Name, s.From, e.describeKnowledge(o))
}

// describeState returns the state of an endpoint of a gRPC service, and what is wrong with its node.
func (e *Explainer) describeState(ep *resources.EndpointView, service string) string {
	state := ep.State
	if o := e.Directory.Owner(ep.Owner); o != nil && o.InheritedService(service) != nil && ep.State == resources.StateInherited {
		state = e.describeInherited(o, o.InheritedService(service))
	}
	if ep.NodeLost {
		state += "; its node is lost: no agent reaches it"
	}
	if ep.NodeNotReady {
		state += "; Kubernetes calls its node NotReady, and the node answers"
	}
	return state
}

// describeDependency says to which clusters a declared dependency of a pod leads.
func (e *Explainer) describeDependency(namespace string, d nodecache.Dependency) string {
	clusters, reason := e.Compiler.DependencyClusters(e.Directory, namespace, d)
	text := fmt.Sprintf("declares that it calls %s", d)
	if len(clusters) > 0 {
		text += ", by " + abbreviate(clusters, 5)
	}
	return joinReason(text, reason)
}

// describePort says what a port of a pod speaks and serves.
func describePort(p *nodecache.PortInfo) string {
	var names []string
	for _, s := range p.Services {
		names = append(names, s.Name)
	}
	if len(names) == 0 {
		return joinReason(string(p.State), p.Detail)
	}
	return joinReason(string(p.State), strings.Join(names, ", "))
}

// describeTargetPorts says to which ports of its pods a Service leads.
func describeTargetPorts(s *nodecache.ServicePorts) string {
	switch {
	case s.AnyPort:
		return "which leads to every port"
	case len(s.Ports) == 0:
		return "which leads to no TCP port"
	}
	return "which leads to port " + strings.Trim(strings.ReplaceAll(fmt.Sprint(s.Ports), " ", ", "), "[]")
}

// joinReason returns "text: reason", or text if there is no reason.
func joinReason(text, reason string) string { return strings.TrimSuffix(text+": "+reason, ": ") }

// abbreviate joins the first items of a list and counts the others.
func abbreviate(items []string, shown int) string {
	if len(items) <= shown {
		return strings.Join(items, "; ")
	}
	return fmt.Sprintf("%s (and %d more)", strings.Join(items[:shown], "; "), len(items)-shown)
}
