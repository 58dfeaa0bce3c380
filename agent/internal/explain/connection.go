//go:build linux

package explain

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/agent/internal/mtls/tlsstatus"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// tracePaths asks the kernel which way connections to each address take. The sidecar handles the call only if all of
// them are proxied. The pods of a headless Service can differ, and a tunnel then takes precedence in the summary.
func (c *call) tracePaths(conn *connection, addresses []netip.AddrPort) {
	c.paths = map[netip.AddrPort]redirection.Path{}
	var first netip.Addr
	for _, addr := range addresses {
		path := c.Redirection.Path(c.From, addr)
		number, _ := c.Redirection.Number(addr)
		c.paths[addr] = path
		switch path {
		case redirection.Proxied:
			first = cmp.Or(first, number)
			if c.namesHeadless(&conn.to) {
				continue
			}
			cluster, _ := c.redirectedCluster(number)
			c.add(aboutRedirect, "connections to %s are redirected to the sidecar via %s: cluster %s",
				addr, number, clusterName(cluster))
			c.addDetected(addr)
			c.addOldConnection(conn, addr)
			if c.Redirection.Refuses(addr) {
				c.add(aboutRedirect, "the kernel refuses new connections to %s until it has a ready endpoint", addr)
			}
			if why := c.explainProxiedPod(addr); why != "" {
				c.add(aboutRedirect, "the sidecar parses connections to %s as HTTP instead of tunneling them: %s", addr, why)
			}
		case redirection.Tunneled:
			c.add(aboutRedirect, "connections to %s are tunneled via %s", addr, number)
			conn.isTunneled = true
			conn.problem = problem{
				"the sidecars do not parse it, so it has no per-method metrics, retries or per-call load balancing",
				doNothing,
			}
			c.addOldConnection(conn, addr)
		case redirection.Refused:
			if conn.cause == "" {
				conn.problem = problem{phrasef("the kernel refuses new connections to %s", addr), doNothing}
			}
		case redirection.Direct:
			if conn.cause == "" {
				conn.problem = c.explainDirectPath(addr, &conn.to)
			}
		}
	}
	if conn.cause == "" {
		conn.redirectNumber = first
	}
}

// addOldConnection adds a warning if the caller still uses a plaintext connection to an address that now has mTLS.
func (c *call) addOldConnection(conn *connection, addr netip.AddrPort) {
	if !c.callerHasTLS() || conn.predatesTLS {
		return
	}
	status := tlsstatus.Sources{Store: c.Store, Directory: c.Directory, Strict: c.Strict, Redirection: c.Redirection}
	if step, isOpen := status.OldConnection(&c.caller.Pod, addr); isOpen {
		conn.predatesTLS = true
		c.add(aboutTLS, "plaintext to %s in the last minute: %s", addr, plain(step.Cause)).
			as(warning).suggest(about(step.Namespace, step.Advice()))
	}
}

// describeBypass summarizes a connection that the sidecar does not parse.
func (conn *connection) describeBypass() phrase {
	if conn.isTunneled && conn.predatesTLS {
		return "an earlier connection predates mTLS and is still plaintext; a new connection is tunneled over mTLS"
	}
	if conn.isTunneled {
		return "the connection is tunneled over mTLS"
	}
	return "the call bypasses the sidecar"
}

// explainProxiedPod returns why connections to a pod's address are not tunneled, or "" if the address is no pod's.
func (c *call) explainProxiedPod(addr netip.AddrPort) phrase {
	pod, ok := c.Directory.PodViewAt(addr.Addr())
	if !ok {
		return ""
	}
	if slices.Contains(pod.HTTPPorts, addr.Port()) {
		return "a tunnel would hide the requests from the AuthorizationPolicies of pod " + qualified(pod.String())
	}
	if pod.RequiresHTTP(addr.Port()) {
		return relayed(tlsstatus.PortObstacle(pod, addr.Port()).Cause)
	}
	if o := c.findObstacle(pod, addr.Port()); o.Cause != "" {
		return relayed(o.Cause)
	}
	if slices.Contains(resources.LimitedPorts(c.Directory, pod.UID), addr.Port()) {
		return "a tunnel would bypass the rate limits of pod " + qualified(pod.String())
	}
	if rules, _ := c.Store.Policies().For(pod.Pod); rules.HasMethodRules() {
		return "a tunnel would hide the methods from the AuthorizationPolicies of pod " + qualified(pod.String())
	}
	return ""
}

// findObstacle returns what keeps the caller from tunneling to a pod's port. An identity port needs no tunnel.
func (c *call) findObstacle(pod nodecache.PodView, port uint16) tlsstatus.Obstacle {
	if pod.RequiresHTTP(port) {
		return tlsstatus.Obstacle{}
	}
	o := tlsstatus.PortObstacle(pod, port)
	if c.caller != nil {
		o = cmp.Or(o, tlsstatus.CallerObstacle(&c.caller.Pod))
	}
	return o
}

// callerHasTLS reports whether the calling pod has a sidecar with mTLS, whether or not the call uses it.
func (c *call) callerHasTLS() bool { return c.caller != nil && c.caller.TLS != nodecache.TLSDisabled }

// staysInPod reports whether the application connects to one of its own pod's addresses.
func (c *call) staysInPod(to netip.AddrPort) bool {
	return c.paths[to] == redirection.Direct && c.caller != nil &&
		(c.caller.Addr == to.Addr() || slices.Contains(c.caller.More, to.Addr()))
}

// explainDirectPath returns why the kernel does not redirect connections to an address.
func (c *call) explainDirectPath(addr netip.AddrPort, to *resources.Resolution) problem {
	if c.staysInPod(addr) {
		return problem{phrasef("%s is the caller's own address, so the connection stays inside the pod", addr), doNothing}
	}
	var obstacle tlsstatus.Obstacle
	for _, ep := range to.Members {
		pod, ok := c.Directory.AnyPodView(ep.UID)
		if !ok || ep.Absent == resources.NoSuchPort {
			continue
		}
		if pod.Excludes(ep.Port) {
			return problem{relayed(tlsstatus.PortObstacle(pod, ep.Port).Cause), doNothing}
		}
		obstacle = cmp.Or(obstacle, c.findObstacle(pod, ep.Port))
	}
	const uncertified = "a certificate may be missing; see fingerpost tls status"
	pod, isPod := c.Directory.PodViewAt(addr.Addr())
	switch {
	case isPod && c.callerHasTLS():
		why := cmp.Or(relayed(c.findObstacle(pod, addr.Port()).Cause), uncertified)
		return problem{phrasef("%s is a pod's address, and cannot be tunneled: %s", addr, why), doNothing}
	case isPod:
		return problem{
			phrasef("%s is a pod's address, which is redirected only for mTLS or a headless Service that opts in", addr),
			doNothing.offering("for per-call load balancing and metrics, dial a Service with a ClusterIP, or annotate the " +
				"headless Service with " + annotations.BalanceHeadless + "=true"),
		}
	}
	protocol := c.describeProtocol(to)
	p := problem{
		phrasef("%s is not known to serve plaintext gRPC%s", addr, protocol),
		do("if the port serves plaintext gRPC, name it grpc in the Service or set its appProtocol to kubernetes.io/h2c"),
	}
	if c.callerHasTLS() && len(to.Members) > 0 {
		p.cause += ", and cannot be tunneled: " + cmp.Or(relayed(obstacle.Cause), uncertified)
	}
	return p
}

// pathTo returns the way that the application's connection to an endpoint takes.
func (c *call) pathTo(endpoint netip.AddrPort) redirection.Path {
	if path, ok := c.paths[endpoint]; ok {
		return path
	}
	for addr, path := range c.paths {
		if _, isClusterIP := c.Directory.ServiceAt(addr.Addr()); isClusterIP && addr.Addr().Is4() == endpoint.Addr().Is4() {
			return path
		}
	}
	return redirection.Direct
}

// tunnelsTo reports whether the call reaches an endpoint through a tunnel.
func (c *call) tunnelsTo(endpoint netip.AddrPort) bool {
	return c.isDirect && c.pathTo(endpoint) == redirection.Tunneled
}

// skipUntunneled returns the endpoints without those that a tunnel to a ClusterIP cannot reach, and adds why.
func (c *call) skipUntunneled(all []resources.EndpointView) []resources.EndpointView {
	return slices.DeleteFunc(slices.Clone(all), func(ep resources.EndpointView) bool {
		to, err := netip.ParseAddrPort(ep.Address)
		if err != nil || !c.tunnelsTo(to) {
			return false
		}
		why := phrase("it is not a pod")
		if pod, ok := c.Directory.PodViewAt(to.Addr()); ok {
			why = relayed(tlsstatus.PortObstacle(pod, to.Port()).Cause)
		}
		if why != "" {
			c.add(aboutTLS, "skipping %s: %s", relayed(ep.Address), why).as(warning)
		}
		return why != ""
	})
}

// adviseOnPlaintext returns the fix for a call in plaintext to a port of a strict pod.
func (c *call) adviseOnPlaintext(r *kube.Record, port uint16) phrase {
	pod, ok := c.Directory.AnyPodView(r.UID)
	if !ok || !c.callerHasTLS() {
		return "give the caller " + sidecarWithTLS
	}
	if o := c.findObstacle(pod, port); o.Cause != "" {
		return relayed(o.Cause) + ": " + plain(o.Fix)
	}
	return "find out with fingerpost tls status why the caller does not use mTLS"
}

// describeOtherProtocol returns a note if the sidecars leave a gRPC call's bytes unchanged, and an endpoint's port does
// not speak plaintext gRPC. The result then depends on the client, which the agent cannot see.
func (c *call) describeOtherProtocol(endpoints []resources.EndpointView) problem {
	for i := range endpoints {
		to, err := netip.ParseAddrPort(endpoints[i].Address)
		r := c.podOfEndpoint(&endpoints[i])
		if !c.isDirect || c.isHTTP || err != nil || r == nil {
			continue
		}
		if p := c.explainOtherProtocol(r, to.Port()); p.cause != "" {
			return problem{p.cause, doNothing.unless("the client uses plaintext gRPC", p.advice.phrase)}
		}
	}
	return problem{}
}

// describeTunnels summarizes the reported tunnels from the caller's workload to the destination. It returns "" if the
// call is not tunneled or there are none.
func (c *call) describeTunnels(report *callstats.Report) (text phrase, sum callstats.ConnectionSum) {
	ports := map[uint16]bool{}
	for addr, path := range c.paths {
		ports[addr.Port()] = ports[addr.Port()] || path == redirection.Tunneled
	}
	var rows []callstats.ConnectionRow
	for _, r := range report.Connections {
		call := &callstats.Row{Caller: r.Caller, Callee: r.Callee, Service: r.Service}
		if r.Encrypted && ports[r.Port] && c.isFromCaller(call) && c.isToDestination(call) {
			rows = append(rows, callstats.ConnectionRow{ConnectionCounts: r.ConnectionCounts})
		}
	}
	if len(rows) == 0 {
		return "", sum
	}
	sum = callstats.SumConnections([]callstats.Report{{Connections: rows}})[0]
	return phrasef("%s open; in the last minute, %d opened and %s",
		plural(int(sum.Open), "tunneled connection"), sum.Opened.Minute,
		cmp.Or(plain(sum.DescribeFailures()), "none failed")), sum
}

// addConnectionPaths adds how connections to a pod's own address reach it.
func (e *Explainer) addConnectionPaths(out *Explanation, r *kube.Record) {
	pod, ok := e.Directory.PodViewAt(r.Addr)
	if !ok || pod.UID != r.UID {
		return
	}
	if r.State == nodecache.Absent {
		out.add(aboutByAddress, "connections to %s go to this pod, ready or not", r.Addr)
	}
	if len(r.ExcludedPorts) > 0 {
		out.add(aboutExcluded, "connections to port %s are never redirected", joinPorts(r.ExcludedPorts))
	}
	if ports := slices.DeleteFunc(pod.InboundPorts(), func(port uint16) bool { return !pod.RefusesTunnels(port) }); len(ports) > 0 {
		out.add(aboutTunnels, "refused on port %s because of the annotation "+annotations.IdentityPorts+
			"; see fingerpost tls status", joinPorts(ports)).as(info)
	}
	if ports := resources.LimitedPorts(e.Directory, pod.UID); len(ports) > 0 {
		out.add(aboutTunnels, "refused on port %s because of the annotation "+annotations.RateLimits, joinPorts(ports)).
			as(info)
	}
	ports := tlsstatus.TunnelPorts(e.Directory, pod)
	if len(ports) == 0 {
		return
	}
	if o := tlsstatus.PortObstacle(pod, ports[0]); o.Cause != "" {
		out.add(aboutTunnels, "none: %s; %s", relayed(o.Cause), plain(o.Fix)).as(warning)
		return
	}
	text := "accepted on port " + joinPorts(ports)
	if rules, _ := e.Store.Policies().For(pod.Pod); rules.HasMethodRules() {
		text += "; gRPC is not tunneled, because a policy has rules for methods"
	}
	out.add(aboutTunnels, "%s", text)
}

func joinPorts(ports []uint16) phrase {
	return join(each(ports, func(port uint16) phrase { return phrasef("%d", port) }), ", ")
}
