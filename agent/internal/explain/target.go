//go:build linux

package explain

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/agent/journal"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// target is the destination of a call: a workload, a Service port or a pod.
type target struct {
	name      phrase
	service   string                   // NAMESPACE/NAME, if the target is a Service port
	endpoints []resources.EndpointView // the endpoints that receive the call
	absent    []phrase                 // excluded pods, with reasons
	demoted   []phrase                 // demoted endpoints, with reasons
	noPod     problem                  // why there are no endpoints
	message   phrase                   // the status message if there are no endpoints
	// implements is set if an endpoint is known to implement the called gRPC service.
	implements bool
	// answers is set if an endpoint's owner has handled matching calls.
	answers bool
}

// addProvider adds the endpoints of a gRPC service and the excluded pods of its provider.
func (c *call) addProvider(d *resources.ServiceDetails) *target {
	to := &target{endpoints: d.Endpoints, message: noHealthyUpstream, implements: true}
	for _, ep := range d.Endpoints {
		c.addEndpoint(&ep)
	}
	c.addBalancing(to, d.ProviderPolicy())
	var names []phrase
	for _, o := range d.Provider {
		if slices.Contains(c.workloads, o.Workload) {
			continue
		}
		c.workloads = append(c.workloads, o.Workload)
		names = append(names, about(o.Workload.Namespace, journal.WorkloadName(o.Workload, c.namespace)))
		for _, r := range c.Store.OfWorkload(o.Workload) {
			if !slices.ContainsFunc(d.Endpoints, func(ep resources.EndpointView) bool { return ep.Pod == r.String() }) {
				why := cmp.Or(c.explainPod(r, d.Name), "no EndpointSlice lists it, or another pod of the provider has the same address and port")
				c.addAbsent(to, "pod ", qualified(r.String()), r.Node, why).expectIf(isStartingOrStopping(r))
			}
		}
	}
	to.name = join(names, " and ")
	to.noPod = problem{
		phrasef("no pod of %s can receive the call: %s",
			to.name, cmp.Or(abbreviate(to.absent, 2), "it has no pods (scaled to zero or deleted)")),
		do("make sure that a pod is Ready"),
	}
	if len(to.absent) == 0 {
		to.noPod.advice = do("scale up the workload")
	}
	for _, o := range d.Rivals {
		c.workloads = append(c.workloads, o.Workload)
	}
	if len(d.Rivals) > 0 {
		to.noPod.cause += phrasef("; %s also serves it, but receives no calls routed by service name", d.Rivals[0].Workload)
		to.noPod.advice = to.noPod.advice.and(", or put both workloads behind one Service")
	}
	return to
}

// addTarget adds the endpoints of a Service port, or of a pod if name is empty. Pods known not to implement grpcService
// are excluded; an empty grpcService matches any.
func (c *call) addTarget(what phrase, name nodecache.Name, grpcService string, all []resources.TargetEndpointView) *target {
	to := &target{name: what, message: c.noEndpointMessage(name)}
	wrongPort := len(all) > 0
	for _, ep := range all {
		wrongPort = wrongPort && ep.Absent == resources.NoSuchPort
		if ep.Absent != "" {
			c.addAbsentMember(to, &ep, grpcService)
			continue
		}
		c.addEndpoint(&ep.EndpointView)
		to.endpoints = append(to.endpoints, ep.EndpointView)
		if o := c.Directory.Owner(ep.Owner); o != nil {
			c.workloads = append(c.workloads, o.Workload)
			pod, ok := c.Directory.PodView(ep.UID)
			to.implements = to.implements || ok && slices.Contains(o.ServicesOn(pod.Pod, ep.Port), c.name.Service)
			to.answers = to.answers || !to.implements && c.hasHandledCalls(o)
		}
	}
	to.service = name.String()
	c.addBalancing(to, c.Compiler.ServicePolicy(c.Directory, name))
	switch {
	case len(to.endpoints) > 0:
	case len(all) == 0 && name != (nodecache.Name{}):
		to.noPod = c.explainNoEndpoint(name)
	default:
		to.noPod = problem{
			phrasef("no pod of %s can receive the call: %s", what, abbreviate(to.absent, 2)),
			cmp.Or(c.podAdvice, do("make sure that a pod with this service is Ready")),
		}
		c.otherProtocol = c.findOtherProtocol(all)
		if slices.ContainsFunc(all, func(ep resources.TargetEndpointView) bool { return ep.Absent == resources.OtherNode }) {
			to.noPod.advice = do("set the internalTrafficPolicy of Service %s to Cluster, or run a ready pod on the caller's node", name)
		}
		if wrongPort {
			to.noPod.advice = do("correct the targetPort of Service %s: its pods have no port with that name", name)
		}
	}
	return to
}

// findOtherProtocol returns the problem of the first member that is excluded because it does not speak plaintext gRPC.
func (c *call) findOtherProtocol(members []resources.TargetEndpointView) problem {
	for _, ep := range members {
		if r := c.Store.WithUID(ep.UID); r != nil && ep.Absent == resources.LacksService {
			if p := c.explainOtherProtocol(r, ep.Port); p.cause != "" {
				return p
			}
		}
	}
	return problem{}
}

func (c *call) addEndpoint(ep *resources.EndpointView) {
	c.Endpoints = append(c.Endpoints, *ep)
	c.add(aboutEndpoint, "%s, %s", describeEndpoint(ep), c.describeState(ep, c.name.Service))
	if addr, err := netip.ParseAddrPort(ep.Address); err == nil {
		c.addPath(&c.Explanation, relayed(ep.Address)+": ", addr, ep.Node, c.isDraining(*ep))
		c.addReportedAt(addr)
	}
}

// addAbsent adds an excluded endpoint. kind precedes its name in sentences.
func (c *call) addAbsent(to *target, kind, name phrase, node string, why phrase) *shortForm {
	c.Absent = append(c.Absent, taggedAbsentPod{AbsentPod{Pod: name.String(), Node: node, Why: why.String()}, why})
	short := phrasef("%s (%s)", kind+name, why)
	to.absent = append(to.absent, short)
	return c.add(aboutAbsent, "%s on node %q: %s", kind+name, plain(node), why).shorten(short)
}

// explainPod returns why a pod is excluded, and saves the advice for the first such pod.
func (c *call) explainPod(r *kube.Record, service string) phrase {
	p := c.explainNotCalled(r, service)
	c.podAdvice = cmp.Or(c.podAdvice, p.advice)
	return p.cause
}

// addAbsentMember adds an excluded endpoint of a Service, with the reason.
func (c *call) addAbsentMember(to *target, ep *resources.TargetEndpointView, service string) {
	why := plain(ep.Absent)
	if ep.UID == "" {
		c.addAbsent(to, "", cmp.Or(relayed(ep.Address), "an address"), ep.Node, why).
			expectIf(ep.Absent == resources.NotReady)
		return
	}
	r := c.Store.WithUID(ep.UID)
	if r == nil {
		why = "listed in the EndpointSlice, but the pod does not exist"
		c.addAbsent(to, "", "the pod with UID "+relayed(ep.UID), ep.Node, why).expectIf(isStartingOrStopping(r))
		return
	}
	switch ep.Absent {
	case resources.NotServed:
		why = cmp.Or(c.explainPod(r, ""), why)
	case resources.LacksService:
		pod, ok := c.Directory.PodView(ep.UID)
		if o := c.Directory.Owner(r.Owner); ok && o != nil {
			why = phrasef("does not implement %s: %s", plain(service), c.explainNotServing(o, &pod, service))
		}
	}
	isMisconfigured := ep.Absent == resources.NoSuchPort || ep.Absent == resources.LacksService
	c.addAbsent(to, "pod ", qualified(r.String()), r.Node, why).expectIf(!isMisconfigured && isStartingOrStopping(r))
}

// explainUnreadyTarget predicts the result of a call to a target without endpoints. A sidecar with on-demand clusters
// has a placeholder endpoint, through which the agent fails or holds the call.
func (c *call) explainUnreadyTarget(to *target) result {
	r := result{codeUnavailable, to.message, to.noPod}
	if c.proxyless || !c.mode.OnDemand() {
		return r
	}
	if known := c.Compiler.Readiness(c.Directory, c.namespace, c.Cluster); known.Reason != "" {
		r.message = relayed(known.Reason)
	}
	if wait := c.Compiler.WaitForReady(c.Directory, c.namespace, c.Cluster); wait > 0 {
		c.add(aboutWaits, "the call waits up to %s for a ready pod (%s)", wait, plain(annotations.WaitForReady))
		r.cause = phrasef("if no pod is ready within %s; %s", wait, r.cause)
	}
	return r
}

// reach predicts the result of a call to a target. It is OK unless the target has no endpoints or all of them are known
// to fail.
func (c *call) reach(to *target) result {
	if len(to.endpoints) == 0 {
		unready := c.explainUnreadyTarget(to)
		c.faults = append(c.faults, fault{result: unready})
		return unready
	}
	states := map[string]int{}
	notReady := 0
	var faults []result
	endpoints := c.addEncryption(to.endpoints)
	if len(endpoints) == 0 {
		return result{codeUnavailable, "", problem{
			"the caller is in strict mode, and no ready endpoint of " + to.name + " has mTLS",
			do("give the called workload " + sidecarWithTLS),
		}}
	}
	called, lost := splitLost(endpoints)
	hasServing := slices.ContainsFunc(called, func(ep resources.EndpointView) bool { return !c.isDraining(ep) })
	for i := range called {
		ep := &called[i]
		states[ep.State]++
		if ep.NodeNotReady {
			notReady++
		}
		if c.isDraining(*ep) && hasServing {
			continue // it gets no new calls, and may have stopped listening
		}
		if f := c.findFault(ep); f.cause != "" {
			c.add(aboutFault, "%s: %s", relayed(ep.Address), f.cause).shorten(f.cause).
				as(detail).warnIf(!slices.ContainsFunc(faults, f.resembles))
			faults = append(faults, f)
			c.faults = append(c.faults, fault{result: f, isAtEndpoint: true})
		}
	}
	n := plural(len(called), "endpoint")
	p := problem{phrasef("routed to %s of %s", n, to.name), doNothing}
	if c.isDirect && len(called) > 1 {
		p.cause = phrasef("not load-balanced: each connection stays on one of %s of %s", n, to.name)
	}
	if states[nodecache.Draining.String()] == len(called) {
		p = problem{
			phrasef("routed to %s of %s, all draining, because no other endpoint is left", n, to.name),
			do("make sure that a replacement pod is Ready"),
		}
	}
	if notReady > 0 {
		p = problem{
			p.cause + phrasef("; %d on nodes that are NotReady but reachable", notReady),
			do("run fingerpost nodes, and check that the kubelets on those nodes can reach the API server"),
		}
	}
	if other := c.describeOtherProtocol(called); other.cause != "" {
		p = problem{p.cause + "; " + other.cause, other.advice}
		c.otherProtocol = problem{other.cause, do("%s", other.advice.remedy)}
	} else if !to.implements && !to.answers && len(faults) == 0 && !c.isHTTP && !nodecache.IsInfrastructure(c.name.Service) {
		p.cause += ", whose gRPC services are unknown"
		p.advice = doNothing.unless("the call fails with UNIMPLEMENTED",
			"check the service and method names, which the agent can only verify by reflection")
	}
	if inherited := states[resources.StateInherited]; inherited > 0 {
		p.cause += phrasef("; %d of them inherited from the previous revision", inherited)
	}
	if len(to.absent) > 0 {
		p.cause += "; excluded: " + abbreviate(to.absent, 2)
	}
	if len(lost) > 0 {
		p.cause += "; excluded: " + describeLost(lost)
	}
	p = withDemoted(p, to)
	switch len(faults) {
	case 0:
		for i := range called {
			if doubt := c.checkDeclaredPort(&called[i]); doubt.cause != "" {
				p = problem{p.cause + "; " + doubt.cause, doubt.advice}
				c.faults = append(c.faults, fault{result: result{problem: doubt}, isDoubt: true})
				break
			}
		}
	case len(called):
		if c.fallsBackToPlaintext(to, called) {
			c.isDowngraded = true
			return result{codeOK, "", problem{joinCauses(faults), faults[0].advice}}
		}
		return result{faults[0].code, faults[0].message, problem{joinCauses(faults) + "; " + p.cause, faults[0].advice}}
	default:
		c.partialFailure = partialFailure{
			summary: fmt.Sprintf("calls fail at %d of %s", len(faults), n),
			share:   float64(len(faults)) / float64(len(called)),
		}
		p = problem{phrasef("%s; calls fail at %d of them: %s", p.cause, len(faults), joinCauses(faults)), faults[0].advice}
	}
	return result{codeOK, "", p}
}
