//go:build linux

package explain

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/workloads"
	"github.com/fingerpost/fingerpost/agent/internal/mtls/tlsstatus"
	"github.com/fingerpost/fingerpost/agent/journal"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/agent/report"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Workload explains which services a workload's revisions serve and which of its pods receive calls. id is
// namespace/name or namespace/kind/name.
func (e *Explainer) Workload(ctx context.Context, id string) (*Explanation, error) {
	namespace, name, _ := strings.Cut(id, "/")
	owners := map[nodecache.Workload][]*nodecache.Owner{}
	for _, r := range e.Store.InNamespace(namespace) {
		if isNamed(r.Workload.String(), name) {
			owners[r.Workload] = nil
		}
	}
	for _, o := range append(e.Directory.Retained(namespace), e.Directory.Owners()...) {
		if o.Workload.Namespace == namespace && isNamed(o.Workload.String(), name) {
			owners[o.Workload] = append(owners[o.Workload], o)
		}
	}
	var found []string
	var workload nodecache.Workload
	for workload = range owners {
		found = append(found, workload.String())
	}
	switch {
	case len(found) == 0:
		return nil, e.errNotFound("workload", id, " among workloads with current or recent pods", e.similarTo(id, workloadName))
	case len(found) > 1:
		slices.Sort(found)
		return nil, errorf("workload name %s is ambiguous: specify one of %s", qualified(id), list(found))
	}
	e.Publisher.PublishChanges()
	out := &Explanation{Facts: []taggedFact{}}
	var routes []phrase
	for _, o := range owners[workload] {
		e.addRevision(out, o)
		routes = append(routes, e.routesTo(o)...)
	}
	provided, others := e.addProvided(out, workload, owners[workload])
	for _, d := range e.Dependencies.Of(workload, time.Now()) {
		out.add(aboutUpstream, "calls %s, last used by a sidecar at %s (accurate to the hour); preloaded in the sidecars of new pods",
			clusterName(d.Cluster), plain(d.Used.UTC().Format(time.RFC3339)))
	}
	pods := e.addPods(ctx, out, workload)
	described := e.describeWorkload(workload, owners[workload])
	e.addReportedWorkload(out, namespace, format.StoredWorkload(described))
	verdict := phrase("serves no known gRPC services")
	dialed := join(sortedSet(pods.dialed), " or ")
	switch {
	case len(provided) > 0:
		verdict = phrasef("serves %s with %s", list(provided), plural(pods.serving, "pod"))
		if pods.unknown > 0 {
			verdict += phrasef("; %s with unknown gRPC services also behind %s: %s",
				plural(pods.unknown, "pod"), dialed, pods.why)
		}
	case pods.unknown > 0:
		verdict = phrasef("receives calls through %s with %s; its gRPC services are unknown, which is harmless for these calls: %s",
			dialed, plural(pods.unknown, "pod"), pods.why)
	case len(others) > 0:
		verdict = "receives no calls"
	}
	if len(others) > 0 {
		verdict += "; another workload provides " + list(others)
	}
	if len(routes) > 0 {
		verdict += "; also reachable through " + abbreviate(sortedSet(routes), 2)
	}
	if len(pods.absent) > 0 {
		verdict += "; excluded: " + abbreviate(pods.absent, 2)
	}
	out.Verdict = phrasef("%s in namespace %s %s", plain(described), namespaceName(namespace), verdict)
	out.addDecisions(e.recentDecisions(func(d *journal.Entry) bool { return d.Workload == workload }))
	return out, nil
}

func workloadName(r *kube.Record) string { return r.Workload.Name }

// isNamed reports whether name refers to object (Kind/name), with or without the kind. A ReplicaSet workload also
// matches its Deployment or Rollout.
func isNamed(object, name string) bool {
	kind, short, _ := strings.Cut(object, "/")
	return name == short || strings.EqualFold(name, object) ||
		kind == "ReplicaSet" && (strings.EqualFold(name, "Deployment/"+short) || strings.EqualFold(name, "Rollout/"+short))
}

// FindOwners returns the owners with pods that match id: an owner key (uid/revision), or the name of an owner or
// workload in the form that [Explainer.Workload] accepts.
func (e *Explainer) FindOwners(id string) ([]*nodecache.Owner, error) {
	namespace, name, _ := strings.Cut(id, "/")
	owners := slices.DeleteFunc(e.Directory.Owners(), func(o *nodecache.Owner) bool {
		return o.Key.String() != id && (o.Workload.Namespace != namespace || !isNamed(o.Name, name) && !isNamed(o.Workload.String(), name))
	})
	if len(owners) == 0 {
		return nil, e.errNotFound("revision", id, " among revisions with pods; list keys and names with fingerpost diagnostics owners -o json", e.similarTo(id, workloadName))
	}
	return owners, nil
}

// addRevision adds a revision's services, and the Services and routes that lead to it.
func (e *Explainer) addRevision(out *Explanation, o *nodecache.Owner) {
	for _, s := range o.Presumed {
		out.add(aboutInherited, "%s serves %s, %s", ownerName(o), plain(s.Service), e.describeInherited(o, &s))
	}
	out.add(aboutRevision, "%s (%s) with %s, %s", ownerName(o), ownerKey(o, o.Key), plural(len(o.Pods), "pod"), e.describeCollect(o)).
		warnIf(o.Knowledge == nodecache.Failed).suggest(aboutDiscovery.next)
	change := e.Watcher.Change(o.Key)
	if c := change; len(c.Added)+len(c.Dropped) > 0 {
		out.add(aboutContract, "%s adds %s and drops %s, compared with %s",
			ownerName(o), joinOrNothing(c.Added), joinOrNothing(c.Dropped), ownerKey(o, c.Previous))
	}
	for _, u := range report.CallersOf(e.History, o, change) {
		out.add(aboutCaller, "%s calls %s (last on %s), which %s no longer serves",
			about(u.Caller.Namespace, workloads.NewLookup(e.Store).Display(u.Caller).String()),
			plain(u.Method), plain(u.Last), ownerName(o)).
			as(warning).suggest("restore the dropped methods, or update their callers")
	}
	for _, s := range o.Behind {
		out.add(aboutService, "%s is behind %s, %s", ownerName(o), s.KubeService, describeTargetPorts(s))
	}
	if o.Info != nil {
		for p := range o.Info.All() {
			out.add(topic{label: fmt.Sprintf("port %d", p.Port)}, "%s: %s", ownerName(o), describePort(p)).as(detail)
		}
	}
	e.addRoutes(out, o)
	callers := tlsstatus.NewCallerCheck(e.Store)
	for _, pod := range o.Pods {
		e.addRateLimits(out, pod.Pod, callers)
	}
	out.addIgnored(o)
	out.add(aboutExport, "%s", e.describeExport(o)).warnIf(e.IsExportIgnored(o, ""))
	if o.Policy != nil { // the same for all revisions
		out.addOnce(aboutPolicy, phrasef("traffic policy of the latest revision: %s", plain(o.Policy.String())))
	}
}

// addProvided adds, for each of a workload's gRPC services, whether calls routed by service name reach this workload.
// It returns the services for which they do, and the rest.
func (e *Explainer) addProvided(out *Explanation, w nodecache.Workload, owners []*nodecache.Owner) (provided, others []string) {
	var services []string
	for _, o := range owners {
		services = append(services, o.CallableServices()...)
	}
	slices.Sort(services)
	for _, s := range slices.Compact(services) {
		d, ok := e.Compiler.DescribeService(w.Namespace, s)
		switch {
		case !ok:
			out.add(topic{label: s}, "no cluster: it failed to build, or this is an infrastructure service").under(aboutNotServed)
		case slices.ContainsFunc(d.Provider, func(o *nodecache.Owner) bool { return o.Workload == w }):
			provided = append(provided, s)
			out.add(topic{label: s}, "provided, with %s in total", plural(len(d.Endpoints), "endpoint")).as(detail)
		default:
			others = append(others, s)
			out.add(topic{label: s}, "also served by %s, which receives the calls routed by service name", d.Provider[0].Workload).
				under(aboutConflicting)
		}
	}
	return provided, others
}

// describeWorkload returns a workload's Kind/name. A Deployment or Rollout is inferred from its ReplicaSets.
func (e *Explainer) describeWorkload(w nodecache.Workload, owners []*nodecache.Owner) string {
	name := w.String()
	for _, o := range owners {
		name = format.ManagerOf(w, o.Key, o.Name).String()
	}
	for _, r := range e.Store.OfWorkload(w) {
		name = format.Manager(r.Common).String()
	}
	return name
}

// workloadPods summarizes which pods of a workload receive calls.
type workloadPods struct {
	serving int      // pods that receive calls for a known gRPC service
	unknown int      // pods with unknown gRPC services, which receive calls only through Services
	dialed  []phrase // the Services of those pods
	why     phrase   // why the first such pod's services are unknown
	absent  []phrase // excluded pods, with reasons
}

// addPods adds the pods of a workload and their dependencies.
func (e *Explainer) addPods(ctx context.Context, out *Explanation, w nodecache.Workload) (pods workloadPods) {
	q := e.newQuery(ctx)
	for _, r := range e.Store.OfWorkload(w) {
		for _, d := range r.Upstreams {
			text, isResolved := e.describeDependency(w.Namespace, d)
			out.addOnce(aboutUpstream, text).warnIf(!isResolved)
		}
		why := q.explainNotCalled(r, "").cause
		dialed := q.dialedServices(r)
		switch {
		case why == "":
			pods.serving++
			out.add(aboutPod, "%s on node %q, %s, %s", r, plain(r.Node), r.Addr, r.State)
		case len(dialed) > 0:
			pods.unknown++
			pods.dialed, pods.why = append(pods.dialed, dialed...), cmp.Or(pods.why, why)
			out.add(aboutPod, "%s on node %q, %s, %s, only through %s: %s",
				r, plain(r.Node), r.Addr, r.State, join(dialed, " or "), why)
		default:
			pods.absent = append(pods.absent, phrasef("pod %s (%s)", r, why))
			o := e.Directory.Owner(r.Owner)
			isOnlyClient := r.State == nodecache.Serving && o != nil && o.Knowledge == nodecache.None
			out.add(aboutAbsent, "pod %s on node %q: %s", r, plain(r.Node), why).shorten(pods.absent[len(pods.absent)-1]).
				expectIf(isOnlyClient || isStartingOrStopping(r))
		}
	}
	return pods
}

// addRoutes adds the route rules that lead to the owner, and the rejected rules that reference its Services.
func (e *Explainer) addRoutes(out *Explanation, o *nodecache.Owner) {
	const limit = 50
	for i, entry := range o.Routes {
		if i == limit {
			out.add(aboutRoute, "and %d more", len(o.Routes)-limit)
			break
		}
		r := e.Directory.Route(entry.Route)
		if r == nil || entry.Rule >= len(r.Rules) || entry.Match >= len(r.Rules[entry.Rule].Matches) {
			continue
		}
		var unused phrase
		if why := e.explainUnused(r); why != "" {
			unused = ", " + why
		}
		out.add(aboutRoute, "rule %d of %s %s routes to %s%s: %s",
			entry.Rule, r.Kind, r.Key(), ownerName(o), unused, describeMatch(&r.Rules[entry.Rule].Matches[entry.Match])).
			warnIf(unused != "" && slices.ContainsFunc(r.Parents, nodecache.RouteParent.IsService))
	}
	for _, s := range o.Behind {
		for _, r := range e.Directory.RoutesTo(s.Key()) {
			for _, text := range describeRefusals(r) {
				out.addOnce(aboutRefused, text)
			}
			out.addIgnoredOfRoute(r)
		}
	}
}

// explainUnused returns why no sidecar uses a route, or "" if the route applies.
func (e *Explainer) explainUnused(r *nodecache.Route) phrase {
	why := phrase("for Gateways only")
	for _, p := range r.Parents {
		if !p.IsService() {
			continue
		}
		if e.Directory.Service(p.Name) != nil {
			return ""
		}
		why = phrasef("but its parent Service %s does not exist", p.Name)
	}
	return why
}

// routesTo returns the active routes that lead to an owner.
func (e *Explainer) routesTo(o *nodecache.Owner) []phrase {
	var names []phrase
	for _, entry := range o.Routes {
		if r := e.Directory.Route(entry.Route); r != nil && e.explainUnused(r) == "" {
			names = append(names, phrasef("%s %s", r.Kind, r.Key()))
		}
	}
	return sortedSet(names)
}

func joinOrNothing(items []string) phrase { return cmp.Or(list(items), "nothing") }
