//go:build linux

package explain

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/agent/journal"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/annotations/unmatched"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/internal/text/suggest"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// Service explains in which namespaces a gRPC service is served, and which owners might serve it.
func (e *Explainer) Service(name string) *Explanation { return e.explainService(name, "") }

// explainService is [Explainer.Service] limited to the namespace only, unless that is empty. name may also be
// NAMESPACE/NAME of a gRPC service or a Kubernetes Service.
func (e *Explainer) explainService(name, only string) *Explanation {
	out := &Explanation{Facts: []taggedFact{}}
	if namespace, service, ok := strings.Cut(name, "/"); ok {
		if only != "" && namespace != only {
			out.Verdict = phrasef("%s is not in namespace %s", qualified(name), namespaceName(only))
			return out
		}
		if s := e.Directory.Service(nodecache.Name{Namespace: namespace, Name: service}); s != nil {
			e.explainKubeService(out, s)
			return out
		}
		name, only = service, namespace
	}
	if s := e.Directory.Service(nodecache.Name{Namespace: only, Name: name}); s != nil {
		e.explainKubeService(out, s)
		return out
	}
	if nodecache.IsInfrastructure(name) {
		out.Verdict = plain(name) + " is an infrastructure service, which is never routed by service name"
		return out
	}
	var namespaces, others, nodes []string
	for _, s := range e.Services() {
		switch {
		case only != "" && s.Namespace != only:
			if s.Name == name && slices.Contains(s.Exported, only) {
				out.addIn(only, aboutExport, "exported to %s by another namespace", namespaceName(only)).as(info)
			}
		case s.Name != name:
			others = append(others, s.Name)
		default:
			namespaces = append(namespaces, s.Namespace)
			e.addService(out, &s)
			for _, ep := range s.Endpoints {
				nodes = append(nodes, ep.Node)
			}
		}
	}
	if len(namespaces) > 0 {
		out.Verdict = phrasef("%s is served in %s", plain(name), join(each(namespaces, namespaceName), ", "))
		e.addLost(out, nodes)
	} else {
		for _, o := range e.Directory.Owners() {
			if (!o.Knowledge.IsFinal() || unmatched.HasUnlistedServices(o)) && (only == "" || o.Workload.Namespace == only) {
				out.addIn(o.Workload.Namespace, aboutDiscovery, "%s might serve it: %s", ownerName(o), e.describeKnowledge(o))
			}
		}
		why := phrase("no workload implements it")
		if len(out.Facts) > 0 {
			why = "no workload is known to implement it, but discovery is incomplete for some"
		}
		suggestion := plain(suggest.DidYouMean(name, others))
		if e.Source.Status().Synced {
			out.whyNotServed = why + suggestion
			out.Verdict = plain(name) + " is not served: " + out.whyNotServed
			out.next = "run fingerpost services to list the available services"
		} else {
			out.Verdict = plain(name) + " not found: cache not synced" + suggestion
			out.next = "run fingerpost status"
		}
	}
	e.addReportedService(out, name, only)
	out.addDecisions(e.recentDecisions(func(d *journal.Entry) bool {
		return d.Service == name && (only == "" || d.Namespace == only)
	}))
	return out
}

// explainKubeService lists the gRPC services behind a Kubernetes Service.
func (e *Explainer) explainKubeService(out *Explanation, s *nodecache.ServiceView) {
	var served []string
	pods := 0
	for _, o := range e.Directory.Owners() {
		if slices.ContainsFunc(o.Behind, func(behind *nodecache.ServicePorts) bool { return behind.Key() == s.Key() }) {
			served = append(served, o.CallableServices()...)
			pods += len(o.Pods)
			out.add(aboutOwner, "%s, %s", ownerName(o), e.describeKnowledge(o)).
				as(info).warnIf(o.Knowledge == nodecache.Failed).suggest(aboutDiscovery.next)
			out.addIgnored(o)
		}
	}
	wait := s.WaitForReady
	if p, _ := e.Directory.PolicyBehind(s.Key()); wait == 0 && p != nil {
		wait = p.WaitForReady
	}
	if wait > 0 {
		out.add(aboutWaits, "calls wait up to %s for a ready pod (%s)", wait, plain(annotations.WaitForReady))
	}
	if s.Ignored != "" {
		out.add(aboutNote, "%s", relayed(s.Ignored))
	}
	for _, r := range e.Directory.RoutesOf(s.Key()) {
		out.addIgnoredOfRoute(r)
	}
	out.addRefusedRoutes(e.Directory, s.Key(), s.Namespace)
	e.addReportedKubeService(out, s.Key())
	slices.Sort(served)
	served = slices.Compact(served)
	out.Verdict = phrasef("%s is a Kubernetes Service with no known gRPC services", s.Key())
	if pods > 0 {
		out.Verdict += "; calls to it are routed to its " + plural(pods, "pod")
	}
	if len(served) > 0 {
		out.Verdict = phrasef("%s is a Kubernetes Service that serves %s", s.Key(), list(served))
		out.add(aboutAdvice, "%s", commandf("fingerpost explain service %s", plain(served[0]))).as(detail)
	}
	var nodes []string
	for _, ep := range s.Endpoints {
		if ep.State != nodecache.Absent {
			nodes = append(nodes, ep.Node)
		}
	}
	if len(nodes) == 0 && s.External == "" {
		out.next = "the Service has no ready endpoints: make sure that it selects a Ready pod"
	}
	e.addLost(out, nodes)
}

// addService adds the details of a gRPC service in one namespace.
func (e *Explainer) addService(out *Explanation, s *resources.ServiceView) {
	out.addIn(s.Namespace, aboutCluster, "cluster %s/%s, provided by %s",
		namespaceName(s.Namespace), plain(s.Name), relayed(strings.Join(s.Owners, ", ")))
	for _, ep := range s.Endpoints {
		out.addIn(s.Namespace, aboutEndpoint, "%s, %s", describeEndpoint(&ep), e.describeState(&ep, s.Name)).
			warnIf(ep.NodeNotReady).suggest(aboutNode.next)
	}
	out.addIn(s.Namespace, aboutLocality, "%s", plain(e.Compiler.DescribeSpread(s.Endpoints)))
	if len(s.Endpoints) == 0 {
		out.addIn(s.Namespace, aboutEndpoints, "no endpoints: none of the provider's pods is serving")
	}
	if s.Policy != "" {
		out.addIn(s.Namespace, aboutPolicy, "traffic policy: %s", plain(s.Policy))
	}
	for _, c := range s.Claimants {
		name := relayed(c)
		if key, err := nodecache.ParseOwnerKey(c); err == nil {
			if o := e.Directory.Owner(key); o != nil {
				name = ownerName(o)
			}
		}
		out.addIn(s.Namespace, aboutConflicting, "%s also serves it, but only receives calls through Services and routes, not by service name",
			name)
	}
	for _, o := range e.Compiler.Providers(s.Namespace, s.Name) {
		out.addIn(s.Namespace, aboutExport, "%s", e.describeExport(o)).warnIf(e.IsExportIgnored(o, ""))
		out.addIgnored(o)
	}
	if len(s.Exported) > 0 {
		out.addIn(s.Namespace, aboutExport, "exported to %s", join(each(s.Exported, namespaceName), ", ")).as(info)
	}
	if len(s.Claimants) > 0 {
		for i, w := range s.Order {
			out.addIn(s.Namespace, aboutOrder, "order %d: %s", i+1, plain(w))
		}
	}
}

// explainUnknown returns the possible reasons why no workload serves a gRPC service to a namespace, most likely first:
// workloads named like the service, then other namespaces and misspellings, then all other workloads.
func (e *Explainer) explainUnknown(namespace, service string) []problem {
	var likely, others []problem
	add := func(workload string, p problem) {
		if sharesWord(workload, service) {
			likely = append(likely, p)
		} else {
			others = append(others, p)
		}
	}
	absent := map[nodecache.OwnerKey][]*kube.Record{}
	seen := map[nodecache.OwnerKey]bool{}
	for _, r := range e.Store.InNamespace(namespace) {
		o := e.Directory.Owner(r.Owner)
		switch {
		case o == nil || len(o.Pods) == 0 && len(o.Services()) == 0:
			absent[r.Owner] = append(absent[r.Owner], r)
		case !seen[r.Owner] && len(o.Services()) == 0:
			add(o.Workload.Name,
				problem{joinReason(ownerName(o), relayed(format.Reason(o, e.Peering.OnlyNode()))), adviseOwner(o)})
		}
		seen[r.Owner] = true
	}
	for _, rs := range absent {
		r := slices.MinFunc(rs, func(a, b *kube.Record) int { return a.Compare(&b.Pod) })
		cause := phrasef("discovery has not run for %s: pod %s (%s)",
			plain(r.OwnerName), r, cmp.Or(plain(r.Reason), "the agent is still processing an update of the pod"))
		if n := len(rs) - 1; n > 0 {
			cause += phrasef(" and %d more", n)
		}
		add(r.Workload.Name, problem{cause, do("make sure that a pod is Ready")})
	}
	elsewhere := e.explainOtherNamespaces(namespace, service)
	if name := suggest.Closest(service, e.Compiler.Names(namespace)); name != "" {
		elsewhere = append(elsewhere, problem{phrasef("did you mean %s?", plain(name)), do("call %s", plain(name))})
	}
	for _, ps := range [][]problem{likely, elsewhere, others} {
		slices.SortFunc(ps, func(a, b problem) int { return a.cause.compare(b.cause) })
	}
	return slices.Concat(likely, elsewhere, others)
}

// explainOtherNamespaces returns why a gRPC service in other namespaces is not visible to this one. Namespaces with the
// same reason share one problem, so that they do not crowd out problems in the caller's namespace.
func (e *Explainer) explainOtherNamespaces(namespace, service string) (ps []problem) {
	if competing := e.Compiler.ExportingNamespaces(namespace, service); len(competing) > 1 {
		return []problem{{
			phrasef("several namespaces export it to %s, so none of them receives the calls: %s",
				namespaceName(namespace), abbreviate(each(competing, namespaceName), 3)),
			do("keep only one of the exports, or call a Kubernetes Service"),
		}}
	}
	var notExported, ignored []phrase
	for _, s := range e.Compiler.Services() {
		switch {
		case s.Name != service || s.Namespace == namespace:
		case slices.ContainsFunc(e.Compiler.Providers(s.Namespace, service), func(o *nodecache.Owner) bool {
			return o.Workload.Namespace == s.Namespace && e.IsExportIgnored(o, namespace)
		}):
			ignored = append(ignored, namespaceName(s.Namespace))
		default:
			notExported = append(notExported, namespaceName(s.Namespace))
		}
	}
	if len(ignored) > 0 {
		ps = append(ps, problem{
			phrasef("the export from namespace %s is ignored: the agents' --export-from does not list %[1]s",
				abbreviate(ignored, 3)),
			do("if its services can be trusted, add the namespace to the agents' --export-from"),
		})
	}
	if len(notExported) > 0 {
		text := "namespace %s serves it but does not export it to %s"
		if len(notExported) > 1 {
			text = "namespaces %s serve it but do not export it to %s"
		}
		ps = append(ps, problem{
			phrasef(text, abbreviate(notExported, 3), namespaceName(namespace)),
			do("export it by annotating the server pods with %s: %q, and list their namespace in the agents' --export-from",
				plain(kube.ExportAnnotation), namespaceName(namespace)),
		})
	}
	return ps
}

// adviseOwner returns the fix for an owner without known services.
func adviseOwner(o *nodecache.Owner) advice {
	if o.Info != nil {
		for p := range o.Info.All() {
			switch p.State {
			case nodecache.PortTLS:
				return do("serve plaintext HTTP/2 on one port; TLS ports are not supported")
			case nodecache.PortNotGRPC:
				return do("correct the port's name or annotation: the port does not serve gRPC")
			case nodecache.PortDenied, nodecache.PortNoReflection:
				return do("declare the port's services with the annotation %s", plain(kube.ServicesAnnotation))
			}
		}
	}
	if len(o.Pods) == 0 {
		return do("make sure that a pod is Ready")
	}
	switch p := o.Pods[0]; {
	case p.CollectOff:
		return do("declare its services with the annotation %s, or enable discovery", plain(kube.ServicesAnnotation))
	case len(p.GRPCPorts()) == 0:
		return do("name the port grpc, or set the annotation %s", plain(kube.GRPCPortAnnotation))
	case p.HostNetwork && !p.CollectOn:
		return do("enable discovery with the annotation %s: \"true\"", plain(kube.CollectAnnotation))
	}
	return do("check the REASON column of fingerpost diagnostics owners")
}

// sharesWord reports whether the name of a workload contains a part of a gRPC service's name.
func sharesWord(workload, service string) bool {
	for part := range strings.SplitSeq(strings.ToLower(service), ".") {
		if len(part) > 2 && strings.Contains(strings.ToLower(workload), part) {
			return true
		}
	}
	return false
}

// Wait reports whether a gRPC service, given as NAME or NAMESPACE/NAME, can be called.
func (e *Explainer) Wait(name string) Waited {
	namespace, service, ok := strings.Cut(name, "/")
	if !ok {
		namespace, service = "", name
	}
	if !slices.ContainsFunc(e.Services(), func(s resources.ServiceView) bool {
		return s.Name == service && (namespace == "" || s.Namespace == namespace || slices.Contains(s.Exported, namespace)) && len(s.Endpoints) > 0
	}) {
		out := e.Service(service)
		return Waited{Reason: fmt.Sprintf("%s is not served: %s", name, cmp.Or(out.whyNotServed, out.Verdict))}
	}
	waiting := ""
	for _, c := range e.Server.Clients() {
		if ns, _, _ := strings.Cut(c.ID, "/"); namespace == "" || ns == namespace {
			pending, rejected := e.waitForClient(&c, ns, service)
			if rejected != "" {
				return Waited{Failed: true, Reason: rejected}
			}
			waiting = cmp.Or(waiting, pending)
		}
	}
	return Waited{Done: waiting == "", Reason: waiting}
}

// waitForClient describes a resource of a gRPC service that the client has not acknowledged yet or has rejected. Both
// results are empty if the client is up to date.
func (e *Explainer) waitForClient(c *ads.Client, namespace, service string) (pending, rejected string) {
	subscribed, cluster := false, clustername.ForService(namespace, service).Name
	for _, id := range []xds.ID{
		{Type: xds.Cluster, Name: cluster}, {Type: xds.Endpoint, Name: cluster}, {Type: xds.Listener, Name: service},
	} {
		for _, h := range e.Server.Holdings(c.ID, id.Type, id.Name) {
			switch h.State {
			case ads.Unasked, ads.Missing:
				continue
			case ads.Rejected, ads.Suspect:
				return "", fmt.Sprintf("%s rejected %s %s: %s", c.ID, id.Type, id.Name, h.Error)
			case ads.Waiting, ads.Sent:
				pending = cmp.Or(pending, fmt.Sprintf("%s has not acknowledged %s %s", c.ID, id.Type, id.Name))
			}
			subscribed = true
		}
	}
	for t, s := range c.Types {
		if subscribed && s.Nack != nil {
			return "", fmt.Sprintf("%s, which subscribes to %s, rejected %s: %s", c.ID, service, t, s.Nack.Error)
		}
	}
	return pending, ""
}
