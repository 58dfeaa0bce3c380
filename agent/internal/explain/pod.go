//go:build linux

package explain

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/agent/internal/mtls/tlsstatus"
	"github.com/fingerpost/fingerpost/agent/journal"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/annotations/unmatched"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Pod explains why a pod does or does not receive calls. id is namespace/name.
func (e *Explainer) Pod(ctx context.Context, id string) (*Explanation, error) {
	namespace, name, _ := strings.Cut(id, "/")
	r := e.Store.Pod(namespace, name)
	if r == nil {
		return nil, e.errNotFound("pod", id, "", e.similarTo(id, func(r *kube.Record) string { return r.Name }))
	}
	out := &Explanation{Facts: []taggedFact{}}
	e.setNode(out, r.Node)
	q := e.newQuery(ctx)
	problem := q.explainNotCalled(r, "")
	state, published := e.podState(r)
	switch {
	case published:
		out.add(aboutState, "%s", state)
		out.add(aboutReady, "no, but it receives calls because all its Services set publishNotReadyAddresses")
	case state == nodecache.Absent:
		out.add(aboutState, "%s: %s", state, problem.cause)
	default:
		out.add(aboutState, "%s", joinReason(plain(state.String()), plain(r.Reason)))
	}
	address := phrase("none")
	if r.Addr.IsValid() {
		address = phrasef("%s", r.Addr)
	}
	out.add(aboutAddress, "%s on node %q", address, plain(r.Node))
	e.addConnectionPaths(out, r)
	out.add(aboutNode, "%s", q.nodes.describe(r.Node))
	e.addPath(out, "", netip.AddrPortFrom(r.Addr, 0), r.Node, state == nodecache.Draining)
	e.addReportedPod(out, r)
	out.add(aboutOwner, "%s (%s), in workload %s",
		plain(r.OwnerName), about(r.Namespace, r.Owner.String()),
		plain(format.Manager(r.Common).String()))
	pod, ok := e.Directory.PodView(r.UID)
	if !ok {
		pod = nodecache.PodView{Pod: &r.Pod}
	}
	for _, p := range pod.GRPCPorts() {
		out.add(aboutMarked, "port %d by %s", p.Port, relayed(p.Why))
	}
	for _, port := range pod.TentativePorts() {
		out.add(aboutTentative, "port %d has grpc in its name, and counts as gRPC once it responds to a query", port)
	}
	e.addUnmarked(out, id)
	e.addProblems(out, id, func(string) bool { return true })
	for _, ep := range pod.Endpoints {
		ready := map[nodecache.PodState]phrase{nodecache.Serving: "ready", nodecache.Draining: "terminating", nodecache.Absent: "not ready"}[ep.State()]
		out.add(aboutService, "endpoint of %s, %s; %s according to its EndpointSlice", ep.Service.KubeService, describeTargetPorts(ep.Service), ready)
	}
	for _, d := range r.Declared {
		out.add(aboutDeclared, "port %d serves %s", d.Port, list(d.Services))
	}
	e.addTunnelRules(out, r)
	e.addRateLimits(out, &r.Pod, tlsstatus.NewCallerCheck(e.Store))
	for _, d := range r.Upstreams {
		text, isResolved := e.describeDependency(namespace, d)
		out.add(aboutUpstream, "%s", text).warnIf(!isResolved)
	}
	for _, note := range r.Notes() {
		out.add(aboutNote, "%s", relayed(note))
	}
	if r.Policy != nil {
		out.add(aboutSays, "traffic policy for its workload: %s", plain(r.Policy.String()))
	}
	o := e.Directory.Owner(r.Owner)
	for _, message := range unmatched.Methods(r.Common, o) {
		out.add(aboutNote, "%s", about(r.Namespace, message)).as(warning)
	}
	if o != nil && state != nodecache.Absent {
		e.addOwner(out, o, &r.Pod)
	}
	dialed := q.dialedServices(r)
	switch {
	case problem.cause == "":
		q.addServices(out, id, o, r)
		if lost := q.nodes.explainLost(r.Node); lost.cause != "" {
			out.Verdict = phrasef("%s receives calls only if no other endpoint is left: %s", qualified(id), lost.cause)
			problem.advice = lost.advice
		}
	case len(dialed) > 0 && o != nil:
		out.Verdict = phrasef("%s receives calls through %s; its gRPC services are unknown, which is harmless for these calls: %s",
			qualified(id), join(dialed, " or "), problem.cause)
		problem.advice = doNothing.unless("clients call it by gRPC service name", adviseOwner(o).phrase)
	default:
		out.Verdict = phrasef("%s receives no calls: %s", qualified(id), problem.cause)
	}
	out.addAdvice(problem.advice)
	out.addDecisions(e.recentDecisions(func(d *journal.Entry) bool { return d.Owner == r.Owner }))
	if _, state, _ := pod.ResolveEndpoint(); ok && o != nil && !pod.Shadowed && state == nodecache.Serving {
		if routes := e.routesTo(o); len(routes) > 0 {
			out.Verdict += "; also reachable through " + abbreviate(routes, 2)
		}
	}
	return out, nil
}

// addServices adds the gRPC services for which the pod receives calls, and sets the verdict.
func (q *query) addServices(out *Explanation, id string, o *nodecache.Owner, r *kube.Record) {
	var served, failing, others []string
	unreachable := map[netip.AddrPort]problem{}
	var first phrase
	for _, s := range o.CallableServices() {
		target := targetOf(o, s, r.UID)
		if target == nil {
			continue
		}
		if target.Presumed != nil {
			out.add(aboutInherited, "%s on port %d, %s", plain(s), target.Addr.Port(), q.describeInherited(o, target.Presumed))
		}
		if d, ok := q.Compiler.DescribeService(o.Workload.Namespace, s); ok && slices.Contains(d.Claimants, o.Key.String()) {
			out.add(aboutConflicting, "calls to %s are routed to its provider %s",
				plain(s), relayed(strings.Join(d.Owners, ", ")))
			others = append(others, s)
			continue
		}
		p, known := unreachable[target.Addr]
		if !known {
			if p = q.explainUnreachable(target.Addr, r, nodecache.Name{}); p.cause != "" {
				out.add(aboutFault, "%s", p.cause)
				out.add(aboutAdvice, "%s", p.advice)
			}
			unreachable[target.Addr] = p
		}
		if p.cause == "" {
			served = append(served, s)
		} else {
			failing, first = append(failing, s), cmp.Or(first, p.cause)
		}
	}
	var parts []phrase
	if len(served) > 0 {
		parts = append(parts, "serves "+list(served))
	}
	if len(failing) > 0 {
		parts = append(parts, phrasef("receives calls to %s, but they fail: %s", list(failing), first))
	}
	if len(parts) == 0 {
		parts = append(parts, "receives no calls")
	}
	if len(others) > 0 {
		parts = append(parts, "another workload provides "+list(others))
	}
	out.Verdict = qualified(id) + " " + join(parts, "; ")
}

// addOwner adds the owner's discovery results that apply to the pod.
func (e *Explainer) addOwner(out *Explanation, o *nodecache.Owner, pod *nodecache.Pod) {
	out.add(aboutKnowledge, "%s", e.describeCollect(o)).
		warnIf(o.Knowledge == nodecache.Failed).suggest(aboutDiscovery.next)
	if o.Policy != nil {
		out.add(aboutPolicy, "traffic policy of the latest revision of %s: %s", o.Workload, plain(o.Policy.String()))
	}
	if o.Info == nil {
		return
	}
	if v := o.Info.Variant(pod); v != nil {
		of := phrase("this pod only")
		if v.Pod == "" {
			of = "pods with the same images"
		}
		out.add(aboutVariant, "other pods of this revision serve different services; this result applies to %s and was discovered from pod %s at %s",
			of, relayed(v.From), age(v.Collected))
	}
	for _, p := range o.Info.For(pod) {
		out.add(topic{label: fmt.Sprintf("port %d", p.Port)}, "%s", describePort(&p)).as(detail)
	}
}

// explainHandover returns why the agent cannot trace the connections of the calling pod while it stops or hands
// over, or "" otherwise. The eBPF programs that it has released keep redirecting.
func (c *call) explainHandover() phrase {
	if c.From == "" || c.proxyless || c.Redirection == nil {
		return ""
	}
	hasReleased := c.Redirection.DisabledReason() != "" && c.Health.Get(health.Redirect).State == health.StateOn
	if !hasReleased {
		return ""
	}
	return "the agent is being replaced, and no longer controls the redirection of the pod's connections"
}
