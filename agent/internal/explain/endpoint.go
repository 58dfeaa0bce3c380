//go:build linux

package explain

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/collect"
	"github.com/fingerpost/fingerpost/agent/internal/mtls/tlsstatus"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/bpf/observe"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/internal/text/suggest"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// resembles reports whether two faults have the same fix. Their causes then differ in little more than the pod.
func (r result) resembles(other result) bool { return r.code == other.code && r.advice == other.advice }

// joinCauses describes the first fault of each kind, and counts the others unless they have the same text.
func joinCauses(faults []result) phrase {
	var causes []phrase
	for i, f := range faults {
		if slices.ContainsFunc(faults[:i], f.resembles) {
			continue
		}
		others := slices.DeleteFunc(slices.Clone(faults), func(o result) bool { return !f.resembles(o) || o.cause == f.cause })
		if len(others) > 0 {
			f.cause += phrasef(" (similar at %s)", plural(len(others), "more endpoint"))
		}
		causes = append(causes, f.cause)
	}
	return abbreviate(causes, 2)
}

// findFault returns why calls to an endpoint fail according to the latest information, or the zero result if no failure
// is known.
func (c *call) findFault(ep *resources.EndpointView) result {
	if p := c.nodes.explainLost(ep.Node); ep.NodeLost && p.cause != "" {
		return result{codeUnavailable, "", p}
	}
	to, err := netip.ParseAddrPort(ep.Address)
	if err != nil {
		return result{} // a host name, which the client resolves
	}
	r := c.podOfEndpoint(ep)
	if c.isDirect && c.pathTo(to) == redirection.Refused {
		return result{codeUnavailable, "", problem{
			phrasef("pod %s is terminating, so new connections are refused", r), do("connect to another pod"),
		}}
	}
	dialed := to
	if c.isEncrypted(ep) {
		dialed = netip.AddrPortFrom(to.Addr(), mtls.Port)
		if c.tls == resources.UncertifiedCaller {
			return result{codeUnavailable, "", problem{
				phrasef("pod %s is in strict mode, but the caller has no valid certificate", r),
				do("run fingerpost tls status"),
			}}
		}
	} else if !c.staysInPod(to) {
		if rejected := c.explainPlaintext(r, to.Port()); rejected.cause != "" {
			return rejected
		}
	}
	if p := c.explainUnreachable(dialed, r, c.service); p.cause != "" {
		if dialed != to && !c.isDirect && c.tls == resources.PermissiveCaller && !r.RefusesPlaintext(to.Port()) {
			p.cause += "; calls that have a ClusterIP fallback use it instead, in plaintext"
		}
		return result{codeUnavailable, "", p}
	}
	if dialed != to && c.latestConnection(to).End == observe.Refused { // the server's sidecar connects to that port
		if p := c.explainUnreachable(to, r, c.service); p.cause != "" {
			return result{codeUnavailable, "", p}
		}
	}
	if refused := c.authorize(r, to.Port(), c.isEncrypted(ep)); refused.cause != "" {
		return refused
	}
	c.addRateLimit(r, to, c.isEncrypted(ep))
	if r == nil || c.isHTTP || c.name.Service == "" {
		return result{}
	}
	return c.explainRefusal(r, to.Port())
}

const sidecarWithTLS = "a sidecar and the label " + mtls.Label + " (unless its namespace has the label)"

// isEncrypted reports whether the call to an endpoint uses mTLS.
func (c *call) isEncrypted(ep *resources.EndpointView) bool {
	to, err := netip.ParseAddrPort(ep.Address)
	r := c.podOfEndpoint(ep)
	if c.isDirect && err == nil && r != nil {
		path := c.pathTo(to)
		return r.TLS != nodecache.TLSDisabled && (path == redirection.Tunneled || path == redirection.Proxied)
	}
	if ep.IsPodUnknown() {
		return c.tls == resources.StrictCaller && !c.isDirect
	}
	return c.tls != "" && err == nil && r != nil && c.Compiler.UsesTLS(c.tls, &r.Pod, to.Port())
}

// addEncryption adds which endpoints are called over mTLS, if either side has it enabled. It returns the usable
// endpoints: a strict caller skips those without mTLS.
func (c *call) addEncryption(all []resources.EndpointView) []resources.EndpointView {
	all = c.skipUntunneled(all)
	var encrypted []resources.EndpointView
	var without, unused []phrase // endpoints without mTLS, and endpoints with mTLS that this call does not use
	deleted := 0                 // of those without mTLS; the compiled endpoints can outlast a pod
	for i := range all {
		to, _ := netip.ParseAddrPort(all[i].Address) // or a host name
		switch ep, r := &all[i], c.podOfEndpoint(&all[i]); {
		case c.staysInPod(to):
		case c.isEncrypted(ep):
			encrypted = append(encrypted, *ep)
		case r == nil || r.TLS == nodecache.TLSDisabled:
			without = append(without, cmp.Or(qualified(ep.Pod), relayed(ep.Address)))
			if r == nil && ep.Pod != "" {
				deleted++
			}
		default:
			unused = append(unused, qualified(ep.Pod))
		}
	}
	if len(encrypted) > 0 {
		c.add(aboutTLS, "mTLS to %d of %s; the caller verifies each pod's identity",
			len(encrypted), plural(len(all), "endpoint"))
	}
	switch {
	case len(unused) > 0 && c.tls == "":
		c.add(aboutTLS, "plaintext: the call does not go through a sidecar with mTLS").as(warning)
	case len(unused) > 0:
		c.add(aboutTLS, "plaintext to %s: a certificate may be missing; see fingerpost tls status", abbreviate(unused, 3)).
			as(warning)
	}
	switch {
	case len(without) > 0 && c.tls == resources.StrictCaller && !c.isDirect:
		c.add(aboutTLS, "skipping %s: mTLS is not enabled there, and the caller is in strict mode", abbreviate(without, 3)).
			as(warning).expectIf(deleted == len(without))
		return encrypted
	case len(without) > 0 && c.tls != "":
		c.add(aboutTLS, "plaintext to %s: mTLS is not enabled there", abbreviate(without, 3)).
			as(warning).expectIf(deleted == len(without))
	}
	return all
}

// podOfEndpoint returns nil if the endpoint has no pod.
func (c *call) podOfEndpoint(ep *resources.EndpointView) *kube.Record {
	namespace, name, _ := strings.Cut(ep.Pod, "/")
	return c.Store.Pod(namespace, name)
}

// checkDeclaredPort returns a problem if an endpoint's port is probably wrong: no successful connection was observed,
// and the pod's containers declare only other ports.
func (c *call) checkDeclaredPort(ep *resources.EndpointView) problem {
	to, err := netip.ParseAddrPort(ep.Address)
	r := c.podOfEndpoint(ep)
	if err != nil || r == nil || c.latestConnection(to).OK > 0 {
		return problem{}
	}
	if _, known := c.portInfo(r, to.Port()); known {
		return problem{}
	}
	ports, declared := c.containerPorts(r, to.Port())
	if declared || ports == "" {
		return problem{}
	}
	return problem{
		phrasef("there may be nothing listening on port %d of pod %s, whose containers declare %s", to.Port(), r, ports),
		adviseOtherPort(c.service),
	}
}

// explainRefusal returns why a listening pod rejects the call, or the zero result if no reason is known.
func (c *call) explainRefusal(r *kube.Record, port uint16) result {
	o := c.Directory.Owner(r.Owner)
	service, method := c.name.Service, c.name.Method
	info, _ := c.portInfo(r, port)
	switch p := c.explainOtherProtocol(r, port); {
	case p.cause != "" && c.isDirect:
		return result{} // see describeOtherProtocol
	case p.cause != "":
		return result{codeUnavailable, "", p}
	case o.Lacks(&r.Pod, port, service):
		has := o.ServicesOn(&r.Pod, port)
		p := problem{
			phrasef("pod %s does not implement %s on port %d (available: %s)",
				r, plain(service), port, cmp.Or(abbreviate(each(has, plain), 3), "none")),
			adviseAvailable("gRPC services", has),
		}
		if name := suggest.Closest(service, has); name != "" {
			p = problem{p.cause + phrasef("; did you mean %s?", plain(name)), do("call %s", plain(name))}
		}
		return result{codeUnimplemented, "unknown service " + plain(service), p}
	}
	i := slices.IndexFunc(info.Services, func(s nodecache.Service) bool { return s.Name == service })
	if i < 0 || info.Services[i].Undescribed || slices.Contains(info.Services[i].Methods, method) {
		return result{}
	}
	return result{codeUnimplemented, phrasef("unknown method %s for service %s", plain(method), plain(service)), problem{
		phrasef("the pods of %s do not implement method %s of %s (available: %s)",
			ownerName(o), plain(method), plain(service), cmp.Or(abbreviate(each(info.Services[i].Methods, plain), 5), "none")),
		adviseAvailable("methods", info.Services[i].Methods),
	}}
}

// adviseAvailable returns the fix for a call to a gRPC service or method that the server lacks. what is a plural noun.
func adviseAvailable(what phrase, available []string) advice {
	if len(available) == 0 {
		return do("call another server or port, because this one has no %s", what)
	}
	return do("call one of the available %s", what)
}

// explainOtherProtocol returns a problem if a pod's port is known not to speak plaintext gRPC.
func (e *Explainer) explainOtherProtocol(r *kube.Record, port uint16) problem {
	switch info, _ := e.portInfo(r, port); info.State {
	case nodecache.PortTLS:
		return problem{
			phrasef("port %d of pod %s expects TLS, so plaintext calls fail", port, r),
			do("use TLS credentials in the client, or make the server listen in plaintext"),
		}
	case nodecache.PortNotGRPC:
		return problem{
			phrasef("port %d of pod %s does not serve gRPC: %s", port, r, relayed(info.Detail)),
			do("call the pod's gRPC port"),
		}
	default:
		return problem{}
	}
}

// portInfo returns the discovery result for a pod's port, or false if there is none.
func (e *Explainer) portInfo(r *kube.Record, port uint16) (nodecache.PortInfo, bool) {
	if o := e.Directory.Owner(r.Owner); o != nil && o.Info != nil {
		for _, info := range o.Info.For(&r.Pod) {
			if info.Port == port {
				return info, true
			}
		}
	}
	return nodecache.PortInfo{}, false
}

// maxFailureAge is the age after which a failed connection is ignored.
const maxFailureAge = 24 * time.Hour

// addPath adds the network path to an address and the connections observed to its port, or to all ports if the port is
// 0. Each line starts with prefix. A draining pod may have stopped listening, so its failures are no warning.
func (e *Explainer) addPath(out *Explanation, prefix phrase, to netip.AddrPort, node string, isDraining bool) {
	if !to.Addr().IsValid() {
		return
	}
	out.add(aboutPath, "%s%s", prefix, relayed(e.Paths.Describe(to.Addr(), node)))
	for _, s := range e.Paths.Observer().At(to.Addr()) {
		if to.Port() == 0 || to.Port() == s.Destination.Port() {
			hasFailed := s.End != "" && s.End != observe.OK && time.Since(s.Last) < maxFailureAge
			out.add(aboutObserved, "%s%s", prefix, describeConnections(&s)).warnIf(hasFailed && !isDraining)
		}
	}
}

// describeConnections summarizes the observed connections to a port in one line.
func describeConnections(s *observe.Stat) phrase {
	text := phrasef("port %d: %s", s.Destination.Port(), plural(int(s.Connects), "connection"))
	for _, outcome := range []struct {
		n    uint64
		name phrase
	}{{s.OK, "ok"}, {s.Refused, "refused"}, {s.TimedOut, "timed out"}, {s.Unreachable, "unreachable"}, {s.GivenUp, "abandoned"}} {
		if outcome.n > 0 {
			text += phrasef(", %d %s", outcome.n, outcome.name)
		}
	}
	if s.End != "" && s.End != observe.OK {
		text += "; last result: " + plain(strings.ReplaceAll(string(s.End), "_", " "))
	}
	if s.RTT.Last > 0 {
		text += phrasef("; SYN RTT %s (min %s, avg %s)", s.RTT.Last, s.RTT.Min, s.RTT.Average)
	}
	if s.Retransmits > 0 {
		text += phrasef("; %s retransmitted", plural(int(s.Retransmits), "segment"))
	}
	return text + "; last seen " + age(s.Last)
}

// explainUnreachable returns why connections to an address fail, or the zero problem if no failure is known. r is nil
// if the address has no pod. service is the Service that targets the address, if any.
func (q *query) explainUnreachable(to netip.AddrPort, r *kube.Record, service nodecache.Name) problem {
	cause, isRefused := q.explainFailedConnections(to, r)
	tlsFix := tlsstatus.ConnectObstacle(q.latestConnection(to)).Fix // empty if only discovery has seen the failure
	switch {
	case cause == "":
		return problem{}
	case r != nil && to.Port() == mtls.Port && tlsFix != "":
		return problem{cause, do("%s", plain(tlsFix))}
	case !isRefused:
		return problem{cause, do("check that the host is up, and that NetworkPolicies and firewalls allow TCP port %d", to.Port())}
	case r == nil:
		return problem{cause, do("make sure that a server listens on %s", to)}
	}
	return q.explainNotListening(to.Port(), r, cause, service)
}

// explainFailedConnections describes how the latest connection to an address failed, or returns "" if it succeeded or
// there was none. It considers both the node's connections, as observed by the kernel, and the collector's. r is nil if
// the address has no pod.
func (q *query) explainFailedConnections(to netip.AddrPort, r *kube.Record) (cause phrase, isRefused bool) {
	seen := q.latestConnection(to)
	counts := func(at time.Time) bool {
		return time.Since(at) < maxFailureAge && (r == nil || !q.hasChangedSince(r, at))
	}
	where := phrasef("%s", to)
	if r != nil {
		where = phrasef("port %d of pod %s (%s)", to.Port(), r, to.Addr())
		// Pods of an owner share a template, so a port that failed on one pod is assumed to fail on the others, unless
		// a connection to it succeeded.
		f, ok := q.Collector.LastFailure(r.Owner)
		how := map[collect.Class]phrase{collect.Refused: "are refused", collect.Unreachable: "fail"}[f.Class]
		if ok && how != "" && f.Port == to.Port() && f.At.After(seen.Opened) && (slices.Contains(f.Pods, r.UID) || seen.OK == 0) && counts(f.At) {
			return phrasef("connections to %s %s (observed during discovery at %s)", where, how, age(f.At)), f.Class == collect.Refused
		}
	}
	how := map[observe.End]phrase{observe.Refused: "are refused", observe.TimedOut: "time out", observe.Unreachable: "fail: no route to host"}[seen.End]
	if keepsTimingOut(seen) {
		how = "time out"
	}
	if to.Port() == mtls.Port {
		how = plain(tlsstatus.ConnectObstacle(seen).Cause)
	}
	if how == "" || !counts(seen.Opened) {
		return "", false
	}
	return phrasef("connections to %s %s (%d of %d failed, most recently at %s)",
		where, how, seen.Failed(), seen.Connects, age(seen.Opened)), seen.End == observe.Refused
}

// keepsTimingOut reports whether clients abandon their connection attempts to an address before the kernel does. A single
// attempt may just have been canceled, unless none has ever succeeded.
func keepsTimingOut(s observe.Stat) bool {
	const repeated = 3
	isConnecting := s.End == ""
	if isConnecting {
		return s.GivenUp >= repeated && s.GivenUp > s.OK
	}
	return s.End == observe.GivenUp && (s.OK == 0 || s.GivenUp >= repeated)
}

// latestConnection returns the statistics of connections to an address, or the zero Stat if none were observed.
func (e *Explainer) latestConnection(to netip.AddrPort) observe.Stat {
	for _, s := range e.Paths.Observer().At(to.Addr()) {
		if s.Destination.Port() == to.Port() {
			return s
		}
	}
	return observe.Stat{}
}

// containerPorts returns the ports that a pod's containers declare, and whether port is one of
// them.
func (q *query) containerPorts(r *kube.Record, port uint16) (all phrase, declared bool) {
	pod := q.pod(r)
	if pod == nil {
		return "", false
	}
	var ports []string
	for i := range pod.Spec.Containers {
		for _, p := range pod.Spec.Containers[i].Ports {
			declared = declared || uint16(p.ContainerPort) == port
			ports = append(ports, strings.TrimPrefix(fmt.Sprintf("%s %d", p.Name, p.ContainerPort), " "))
		}
	}
	return list(ports), declared
}

// explainNotListening extends cause, which describes refused connections to a pod's port, with the most likely reason.
func (q *query) explainNotListening(port uint16, r *kube.Record, cause phrase, service nodecache.Name) problem {
	ports, declared := q.containerPorts(r, port)
	switch {
	case declared:
		return problem{
			"the container declares the port, but nothing listens on it at the pod's IP address: " + cause,
			do("make sure that the server is running, and make it listen on 0.0.0.0:%d; "+
				"on 127.0.0.1 it passes exec probes but cannot receive calls", port),
		}
	case ports == "":
		return problem{cause, do("make the server listen on 0.0.0.0:%d, or %s", port, adviseOtherPort(service))}
	}
	return problem{
		phrasef("the pod's containers do not declare port %d, only %s: %s", port, ports, cause),
		adviseOtherPort(service),
	}
}

// adviseOtherPort returns the fix for a port that no server listens on.
func adviseOtherPort(service nodecache.Name) advice {
	if service == (nodecache.Name{}) {
		return do("call a port that the pod listens on")
	}
	return do("correct the targetPort of Service %s", service)
}

func (e *Explainer) nodeStates() nodeStates {
	all := nodeStates{}
	for _, n := range e.Nodes.All() {
		all[n.Name] = n
	}
	return all
}

// splitLost returns the endpoints that receive calls, and the node of each one that does not. Endpoints on unreachable
// nodes are used only if there are no others.
func splitLost(all []resources.EndpointView) (called []resources.EndpointView, lost []string) {
	for _, ep := range all {
		if ep.NodeLost {
			lost = append(lost, ep.Node)
		} else {
			called = append(called, ep)
		}
	}
	if len(called) == 0 {
		return all, nil
	}
	return called, lost
}

// describeLost summarizes the endpoints on unreachable nodes. nodes has one entry per endpoint.
func describeLost(nodes []string) phrase {
	names := slices.Compact(slices.Sorted(slices.Values(nodes)))
	return phrasef("%s on unreachable nodes (%s)", plural(len(nodes), "endpoint"), list(names))
}

// addLost extends the verdict on a Service or gRPC service if it has endpoints on unreachable nodes. nodes has one
// entry per endpoint.
func (e *Explainer) addLost(out *Explanation, nodes []string) {
	states := e.nodeStates()
	lost := slices.DeleteFunc(slices.Clone(nodes), func(node string) bool { return states.explainLost(node).cause == "" })
	switch len(lost) {
	case 0:
		return
	case len(nodes):
		out.Verdict += "; calls fail because it has only " + describeLost(lost)
	default:
		out.Verdict += "; calls skip " + describeLost(lost)
	}
	out.add(aboutAdvice, "%s", states.explainLost(lost[0]).advice)
}
