package explain

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/collect"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/bpf/observe"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/format"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/suggest"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

func joinCauses(faults []result) string {
	var causes []string
	for _, f := range faults {
		if !slices.Contains(causes, f.cause) {
			causes = append(causes, f.cause)
		}
	}
	return abbreviate(causes, 2)
}

// findFault returns why calls fail at an endpoint, by the latest that is known; the zero result if
// they are not known to fail.
func (c *call) findFault(ep *resources.EndpointView) result {
	if p := c.nodes.explainLost(ep.Node); ep.NodeLost && p.cause != "" {
		return result{codeUnavailable, "", p}
	}
	to, err := netip.ParseAddrPort(ep.Address)
	if err != nil {
		return result{} // a host name, which the client resolves
	}
	r := c.podOfEndpoint(ep)
	dialled := to
	if c.isEncrypted(ep) {
		dialled = netip.AddrPortFrom(to.Addr(), mtls.Port)
		if c.tls == resources.UncertifiedCaller {
			return result{codeUnavailable, "", problem{fmt.Sprintf("pod %s is in strict mode, and the caller has no valid certificate", r), "see fingerpost tls status"}}
		}
	} else if r != nil && r.RefusesPlaintext(to.Port()) {
		return result{codeUnavailable, "", problem{
			fmt.Sprintf("pod %s is in strict mode, and refuses plaintext at port %d", r, to.Port()),
			"give the caller " + sidecarWithTLS + ", or name the port in the called pod's annotation " + annotations.PlaintextPorts,
		}}
	}
	if p := c.explainUnreachable(dialled, r, c.service); p.cause != "" {
		return result{codeUnavailable, "", p}
	}
	if refused := c.authorize(r, c.isEncrypted(ep)); refused.cause != "" {
		return refused
	}
	if r == nil || c.isHTTP || c.name.Service == "" {
		return result{}
	}
	return c.explainRefusal(r, to.Port())
}

const sidecarWithTLS = "a sidecar, and the label " + mtls.Label + " unless its namespace has it"

// isEncrypted reports whether the call goes to an endpoint by TLS.
func (c *call) isEncrypted(ep *resources.EndpointView) bool {
	to, err := netip.ParseAddrPort(ep.Address)
	r := c.podOfEndpoint(ep)
	return c.tls != "" && err == nil && r != nil && c.Compiler.UsesTLS(c.tls, &r.Pod, to.Port())
}

// addEncryption says to which endpoints the call goes by TLS, if either side has TLS. It returns the endpoints without those
// that a strict caller leaves out.
func (c *call) addEncryption(all []resources.EndpointView) []resources.EndpointView {
	var encrypted []resources.EndpointView
	var without, unused []string // endpoints without TLS, and those whose TLS the call does not use
	for i := range all {
		switch ep, r := &all[i], c.podOfEndpoint(&all[i]); {
		case c.isEncrypted(ep):
			encrypted = append(encrypted, *ep)
		case r == nil || r.TLS == nodecache.TLSDisabled:
			without = append(without, cmp.Or(ep.Pod, ep.Address))
		default:
			unused = append(unused, ep.Pod)
		}
	}
	if len(encrypted) > 0 {
		c.add("tls", "encrypted to %d of %s; the caller verifies each pod", len(encrypted), format.Plural(len(all), "endpoint"))
	}
	switch {
	case len(unused) > 0 && c.tls == "":
		c.add("tls", "plaintext: the call passes no sidecar with TLS")
	case len(unused) > 0:
		c.add("tls", "plaintext to %s: a certificate may be missing; see fingerpost tls status", abbreviate(unused, 3))
	}
	switch {
	case len(without) > 0 && c.tls == resources.StrictCaller:
		c.add("tls", "no call to %s: no TLS there, and the caller is in strict mode", abbreviate(without, 3))
		return encrypted
	case len(without) > 0 && c.tls != "":
		c.add("tls", "plaintext to %s: no TLS there", abbreviate(without, 3))
	}
	return all
}

// podOfEndpoint returns nil if the endpoint has no pod.
func (c *call) podOfEndpoint(ep *resources.EndpointView) *kube.Record {
	namespace, name, _ := strings.Cut(ep.Pod, "/")
	return c.Store.Pod(namespace, name)
}

// checkDeclaredPort says that the port of an endpoint is most likely wrong: no connection to it was
// observed, and the pod's containers declare other ports. Else it returns the zero problem.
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
	return problem{fmt.Sprintf("it is not known whether anything listens on port %d of pod %s, whose containers declare %s", to.Port(), r, ports), adviseOtherPort(c.service)}
}

// explainRefusal says why a pod that listens on the port refuses the call; the zero result if it is
// not known to refuse it.
func (c *call) explainRefusal(r *kube.Record, port uint16) result {
	o := c.Directory.Owner(r.Owner)
	service, method := c.name.Service, c.name.Method
	info, known := c.portInfo(r, port)
	switch {
	case known && info.State == nodecache.PortTLS:
		return result{codeUnavailable, "", problem{
			fmt.Sprintf("port %d of pod %s speaks TLS, where a call in plaintext fails", port, r),
			"let the application call with TLS credentials, or the server listen in plaintext",
		}}
	case known && info.State == nodecache.PortNotGRPC:
		return result{codeUnavailable, "", problem{
			fmt.Sprintf("port %d of pod %s does not speak gRPC: %s", port, r, info.Detail),
			"call the port of the pod that speaks gRPC",
		}}
	case o.Lacks(&r.Pod, port, service):
		has := o.ServicesOn(&r.Pod, port)
		p := problem{fmt.Sprintf("pod %s does not implement %s on port %d, only %s", r, service, port, cmp.Or(abbreviate(has, 3), "nothing")), "call a gRPC service that it has"}
		if name := suggest.Closest(service, has); name != "" {
			p = problem{p.cause + fmt.Sprintf("; did you mean %s?", name), "call " + name}
		}
		return result{codeUnimplemented, "unknown service " + service, p}
	}
	i := slices.IndexFunc(info.Services, func(s nodecache.Service) bool { return s.Name == service })
	if i < 0 || info.Services[i].Undescribed || slices.Contains(info.Services[i].Methods, method) {
		return result{}
	}
	return result{codeUnimplemented, fmt.Sprintf("unknown method %s for service %s", method, service), problem{
		fmt.Sprintf("the pods of %s have no method %s of %s, only %s", o.Name, method, service, abbreviate(info.Services[i].Methods, 5)),
		"call a method that they have",
	}}
}

// portInfo returns what a port of a pod speaks and serves; false if that is not known.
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

// maxFailureAge is how long a failed connection counts.
const maxFailureAge = 24 * time.Hour

// addPath adds the network path to an address, and what was observed of connections to its port, or to all
// ports if that is 0. Each line begins with prefix.
func (e *Explainer) addPath(out *Explanation, prefix string, to netip.AddrPort, node string) {
	if !to.Addr().IsValid() {
		return
	}
	out.add("path", "%s%s", prefix, e.Paths.Describe(to.Addr(), node))
	for _, s := range e.Paths.Observer().At(to.Addr()) {
		if to.Port() == 0 || to.Port() == s.Destination.Port() {
			out.add("observed", "%s%s", prefix, describeConnections(&s))
		}
	}
}

// describeConnections says in one line what was observed of the connections to a port.
func describeConnections(s *observe.Stat) string {
	text := fmt.Sprintf("port %d: %s", s.Destination.Port(), format.Plural(int(s.Connects), "connection"))
	for _, outcome := range []struct {
		n    uint64
		name string
	}{{s.OK, "ok"}, {s.Refused, "refused"}, {s.TimedOut, "timed out"}, {s.Unreachable, "unreachable"}, {s.GivenUp, "given up"}} {
		if outcome.n > 0 {
			text += fmt.Sprintf(", %d %s", outcome.n, outcome.name)
		}
	}
	if s.End != "" && s.End != observe.OK {
		text += "; the latest " + strings.ReplaceAll(string(s.End), "_", " ")
	}
	if s.RTT.Last > 0 {
		text += fmt.Sprintf("; SYN round trip %s, %s at least, %s on average", s.RTT.Last, s.RTT.Min, s.RTT.Average)
	}
	if s.Retransmits > 0 {
		text += fmt.Sprintf("; %s sent again", format.Plural(int(s.Retransmits), "segment"))
	}
	return text + "; last seen " + format.Age(s.Last)
}

// explainUnreachable says why connections to an address fail; the zero problem if they are not
// known to fail. r is nil if the address has no pod. service is the Service that leads there, or
// empty.
func (q *query) explainUnreachable(to netip.AddrPort, r *kube.Record, service string) problem {
	cause := q.explainFailedConnections(to, r)
	switch {
	case cause == "":
		return problem{}
	case r == nil:
		return problem{cause, fmt.Sprintf("let something answer at %s", to)}
	}
	return q.explainNotListening(to.Port(), r, cause, service)
}

// explainFailedConnections says how the latest connection to an address failed; empty if it
// succeeded, or if there was none. The kernel saw connections of this node, the collector made its
// own. r is nil if the address has no pod.
func (q *query) explainFailedConnections(to netip.AddrPort, r *kube.Record) string {
	seen := q.latestConnection(to)
	counts := func(at time.Time) bool {
		return time.Since(at) < maxFailureAge && (r == nil || !q.hasChangedSince(r, at))
	}
	where := to.String()
	if r != nil {
		where = fmt.Sprintf("port %d of pod %s (%s)", to.Port(), r, to.Addr())
		// The pods of an owner have one template: the port of a pod that was not queried fails as
		// well, unless a connection to it succeeded.
		f, ok := q.Collector.LastFailure(r.Owner)
		how := map[collect.Class]string{collect.Refused: "refused", collect.Unreachable: "not possible"}[f.Class]
		if ok && how != "" && f.Port == to.Port() && f.At.After(seen.Opened) && (slices.Contains(f.Pods, r.UID) || seen.OK == 0) && counts(f.At) {
			return fmt.Sprintf("connections to %s are %s, as the agent found at %s when it asked what is served there", where, how, format.Age(f.At))
		}
	}
	how := map[observe.End]string{observe.Refused: "refused", observe.TimedOut: "not answered", observe.Unreachable: "not possible: nothing leads there"}[seen.End]
	if seen.End == observe.GivenUp && seen.OK == 0 {
		how = "not answered"
	}
	if how == "" || !counts(seen.Opened) {
		return ""
	}
	return fmt.Sprintf("connections to %s are %s (%d of %d failed, the latest of %s)", where, how, seen.Failed(), seen.Connects, format.Age(seen.Opened))
}

// latestConnection returns what was observed of the connections to an address; the zero Stat if
// there were none.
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
func (q *query) containerPorts(r *kube.Record, port uint16) (all string, declared bool) {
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
	return strings.Join(ports, ", "), declared
}

// explainNotListening adds to cause, which says that connections to a port of a pod fail, the most
// likely reason.
func (q *query) explainNotListening(port uint16, r *kube.Record, cause, service string) problem {
	ports, declared := q.containerPorts(r, port)
	switch {
	case declared:
		return problem{
			cause + "; its container declares the port, and nothing listens there at the pod's address",
			fmt.Sprintf("let the server listen on 0.0.0.0:%d: on 127.0.0.1 alone probes by exec reach it, and calls do not", port),
		}
	case ports == "":
		return problem{cause, fmt.Sprintf("let the server listen on 0.0.0.0:%d, or %s", port, adviseOtherPort(service))}
	}
	return problem{fmt.Sprintf("%s; its containers declare no such port, but %s", cause, ports), adviseOtherPort(service)}
}

// adviseOtherPort says what to do about a port on which no server listens.
func adviseOtherPort(service string) string {
	if service == "" {
		return "call a port on which the pod listens"
	}
	return "correct the targetPort of " + service
}

func (e *Explainer) nodeStates() nodeStates {
	all := nodeStates{}
	for _, n := range e.Nodes.All() {
		all[n.Name] = n
	}
	return all
}

// splitLost returns the endpoints that get calls, and the nodes of the others: endpoints on lost nodes get calls only if no
// other is left.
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

// describeLost says how many endpoints are on lost nodes, of which it gets the node of each endpoint.
func describeLost(nodes []string) string {
	names := slices.Compact(slices.Sorted(slices.Values(nodes)))
	return fmt.Sprintf("%s on lost nodes (%s)", format.Plural(len(nodes), "endpoint"), strings.Join(names, ", "))
}

// addLost adds to the verdict about a Service or gRPC service that endpoints of it are on lost nodes. nodes has the node of
// each endpoint.
func (e *Explainer) addLost(out *Explanation, nodes []string) {
	states := e.nodeStates()
	lost := slices.DeleteFunc(slices.Clone(nodes), func(node string) bool { return states.explainLost(node).cause == "" })
	switch len(lost) {
	case 0:
		return
	case len(nodes):
		out.Verdict += "; calls fail, since it has only " + describeLost(lost)
	default:
		out.Verdict += "; calls do not go to " + describeLost(lost)
	}
	out.add("do", "%s", states.explainLost(lost[0]).advice)
}
