//go:build linux

package explain

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
	"github.com/fingerpost/fingerpost/xds/unknown"
)

// noHealthyUpstream is Envoy's message for a cluster without endpoints.
const noHealthyUpstream = "no healthy upstream"

// adviseOnLackingPods returns the fix for a call to a gRPC service that no member of a Service implements.
func (c *call) adviseOnLackingPods(members []resources.TargetEndpointView) advice {
	for _, m := range members {
		if r := c.Store.WithUID(m.UID); r != nil && len(r.Declared) > 0 {
			return do("correct the annotation %s if the pods implement the gRPC service; otherwise call another Service",
				plain(annotations.Services))
		}
	}
	return do("call a Service whose pods implement the gRPC service; none of these pods do")
}

// explainAuthority predicts the result of a call whose authority is a Service or pod without routes. d is the response
// that unknown.sock would give.
func (c *call) explainAuthority(d *unknown.Decision) {
	if !c.KnowsAllNames() {
		c.explainNotReady(d.Status)
		return
	}
	service, isShared := c.name.Service, false
	if c.redirectNumber.IsValid() {
		c.Cluster, isShared = c.redirectedCluster(c.redirectNumber)
	}
	to := c.resolve(c.namespace, cmp.Or(c.dialed, c.Authority), service)
	// setUnknown records that the call is routed to unknown.sock.
	setUnknown := func(detail phrase, fix advice) {
		c.add(aboutCluster, "none: the call is routed to unknown.sock")
		c.set(newResult(d.Status, problem{relayed(d.Status.Message()) + detail, fix}))
		c.correctForEarlierCluster()
	}
	if to.Reason != "" {
		p, detail := c.explainUnresolved(&to)
		setUnknown(detail, p.advice)
		return
	}
	c.setService(&to)
	c.addRefusedRoutes(c.Directory, to.Service, to.Service.Namespace, c.namespace)
	if c.proxyless && to.Pod != "" {
		c.fail(problem{"proxyless gRPC clients cannot call individual pods", do("dial the Service")})
		return
	}
	if c.proxyless && to.Refused {
		// A proxyless client has no unknown.sock, so the pods reject the call themselves.
		to = c.resolve(c.namespace, c.Authority, "")
	}
	target := c.addTarget(resolutionName(&to), to.Service, service, to.Members)
	switch {
	case to.Refused && isShared:
		c.add(aboutCluster, "%s", clusterName(c.Cluster))
		c.set(result{codeUnimplemented, "", problem{
			"unknown service " + plain(service) + ": " + abbreviate(target.absent, 2),
			c.adviseOnLackingPods(to.Members),
		}})
		return
	case to.Refused:
		setUnknown(": "+abbreviate(target.absent, 2), c.adviseOnLackingPods(to.Members))
		return
	case c.proxyless:
		backend := clustername.Backend{Service: to.Service, Port: to.Port}
		if target.implements {
			backend = backend.For(service)
		}
		c.Cluster = backend.String()
	case c.redirectNumber.IsValid(), c.mode.OnDemand(), c.isDependency(c.name.Cluster):
	case c.isDependency(c.name.Rest):
		c.Cluster = c.name.Rest
	case len(target.endpoints) == 0 && !to.Known && !to.Rest:
		setUnknown("", target.noPod.advice)
		c.Cause = target.noPod.cause
		return
	case to.Alias != c.name.Authority() || !to.Known && !to.Rest:
		setUnknown("", adviseMissingCluster(&to))
		return
	case to.Rest:
		c.Cluster = c.name.Rest
	}
	c.add(aboutCluster, "%s", clusterName(c.Cluster))
	needs := []xds.ID{{Type: xds.Cluster, Name: c.Cluster}, {Type: xds.Endpoint, Name: c.Cluster}}
	if c.proxyless {
		needs = append([]xds.ID{{Type: xds.Listener, Name: c.Authority}}, needs...)
	}
	if missing := c.findMissing(needs...); missing.cause != "" {
		c.fail(missing)
		return
	}
	c.set(c.reach(target))
}

// setService records the Service or pod that the authority resolves to.
func (c *call) setService(to *resources.Resolution) {
	c.add(aboutNames, "%s, resolved from namespace %s", resolutionName(to), namespaceName(c.namespace))
	if to.Service != (nodecache.Name{}) {
		c.service = to.Service
	}
}

// isDependency reports whether the caller's sidecar has the cluster because its pod declares the Service as a
// dependency.
func (c *call) isDependency(cluster string) bool {
	return c.caller != nil && c.Compiler.HasDependencyCluster(c.namespace, c.caller.Upstreams, cluster)
}

// noEndpointMessage returns the status message for a Service without endpoints. It is empty if the sidecar uses the
// ClusterIP fallback.
func (c *call) noEndpointMessage(name nodecache.Name) phrase {
	if s := c.Directory.Service(name); !c.proxyless && s != nil && len(s.ClusterIPs) > 0 {
		return ""
	}
	return noHealthyUpstream
}

// adviseMissingCluster returns the fix for a cluster that is missing from a sidecar without on-demand clusters.
func adviseMissingCluster(to *resources.Resolution) advice {
	switch {
	case len(to.Pending) > 0:
		return do("wait: discovery is in progress, and calls wait up to 1s for it")
	case to.Silent != "":
		return do("name the port grpc, or generate the sidecar's bootstrap with --clusters on-demand")
	case to.Alias != "":
		return do("call it as %s, or generate the sidecar's bootstrap with --clusters on-demand", relayed(to.Alias))
	case to.Pod == "":
		return do("add %s.%s:%d to the calling pod's %s annotation, or generate its sidecar's bootstrap with --clusters on-demand",
			plain(to.Service.Name), namespaceName(to.Service.Namespace), to.Port, plain(kube.UpstreamsAnnotation))
	}
	return do("generate the sidecar's bootstrap with --clusters on-demand")
}

// explainNoEndpoint returns why a Service has no endpoints.
func (c *call) explainNoEndpoint(name nodecache.Name) problem {
	nothing := phrasef("Service %s has no endpoints", name)
	if s := c.Directory.Service(name); s == nil || !s.Selects {
		return problem{
			nothing + ": it has no selector, and no EndpointSlice lists an address",
			do("add a selector or an EndpointSlice"),
		}
	}
	var gone phrase
	for _, o := range c.Directory.Retained(name.Namespace) {
		if slices.ContainsFunc(o.Behind, func(s *nodecache.ServicePorts) bool { return s.Key() == name }) {
			gone = phrasef("workload %s has no pods left: it was scaled to zero or deleted", plain(o.Workload.Name))
		}
	}
	var s *corev1.Service
	var pods []metav1.PartialObjectMetadata
	if !c.read(func(ctx context.Context) (err error) {
		if s, err = c.reader.Service(ctx, name.Namespace, name.Name); err == nil {
			pods, err = c.reader.PodMetadata(ctx, name.Namespace)
		}
		return err
	}) {
		return problem{joinReason(nothing, gone), do("scale up the workload, or correct the Service's selector")}
	}
	selector := labels.Set(s.Spec.Selector)
	for i := range pods {
		if !selector.AsSelector().Matches(labels.Set(pods[i].Labels)) {
			continue
		}
		r := c.Store.Pod(name.Namespace, pods[i].Name)
		if r == nil || r.State != nodecache.Absent {
			return problem{
				phrasef("%s: its EndpointSlices are empty, although pod %s matches its selector",
					nothing, plain(pods[i].Name)),
				do("%s", commandf("kubectl -n %s get endpointslices -l kubernetes.io/service-name=%s",
					namespaceName(name.Namespace), plain(name.Name))),
			}
		}
		p := c.explainUnready(r)
		return problem{phrasef("no pod behind Service %s is ready: pod %s %s", name, r, p.cause), p.advice}
	}
	cause := phrasef("%s: no pod matches the selector %s", nothing, plain(selector.String()))
	if gone != "" {
		cause += "; " + gone
	} else if pod, has := closestPod(selector, pods); pod != "" {
		return problem{
			phrasef("%s; pod %s has %s", cause, plain(pod), plain(has)),
			do("correct the selector: %s",
				commandf("kubectl -n %s edit service %s", namespaceName(name.Namespace), plain(name.Name))),
		}
	}
	return problem{
		cause,
		do("scale up the workload, or correct the selector; check replicas and labels with %s",
			commandf("kubectl -n %s get deployments,statefulsets -o wide", namespaceName(name.Namespace))),
	}
}

// connection describes where an application's connection to the authority goes.
type connection struct {
	to resources.Resolution // for any gRPC service
	// problem is why the sidecar does not parse the connection.
	problem
	isTunneled bool
	// predatesTLS is set if the caller also has a plaintext connection, from before both pods had mTLS.
	predatesTLS bool
	// isUnresolved is set if the problem is that the authority does not resolve.
	isUnresolved bool
	// redirectNumber is invalid if the sidecar does not parse the connection.
	redirectNumber netip.Addr
	// canRedirect is set if the sidecar's bootstrap listens for redirected connections.
	canRedirect bool
}

// isOwnAddress reports whether an authority is the sidecar's own address, whose calls are routed by path only.
func (c *call) isOwnAddress(authority string) bool {
	return resources.RouteByName(resources.Call{Namespace: c.namespace, Authority: authority, Path: "/a.B/C", Form: c.mode}).ByPath
}

// passesSidecar reports whether the call goes through the caller's sidecar. If it does not, the connection describes
// where it goes instead.
func (c *call) passesSidecar() (connection, bool) {
	if c.proxyless || c.isOwnAddress(c.Authority) || !c.KnowsAllNames() || len(c.clients) == 0 && c.caller == nil && c.From != "" {
		return connection{}, true
	}
	conn := c.resolveConnection()
	if conn.redirectNumber.IsValid() && c.namesHeadless(&conn.to) {
		c.useHeadless(&conn.to)
		return conn, true
	}
	if conn.redirectNumber.IsValid() {
		c.redirectNumber = conn.redirectNumber
		return conn, true
	}
	callsSidecar := c.mode != resources.OnDemand || countDialed(c.Publisher.RequestedClusters()[c.From]) > 0
	if len(c.clients) == 0 || conn.canRedirect && !callsSidecar {
		return conn, false
	}
	c.dialed = ""
	// Such a sidecar serves applications that call its address explicitly.
	how := phrase("bypass the sidecar")
	if conn.isTunneled {
		how = "are tunneled over mTLS"
	}
	c.add(aboutRedirect, "calls that dial %s %s: %s", relayed(c.Authority), how, conn.cause).as(info)
	if !callsSidecar {
		c.condition = problem{
			phrasef("only if the application calls 127.0.0.1:%d explicitly, because %s; ", c.EgressPort, conn.cause),
			conn.advice,
		}
	}
	return conn, true
}

// resolveConnection determines where a connection to the authority goes.
func (c *call) resolveConnection() connection {
	c.dialed = withDefaultPort(c.Authority, c.isHTTP)
	conn := connection{to: c.resolve(c.namespace, c.dialed, "")}
	switch {
	case c.From == "":
		conn.problem = problem{"no calling pod was specified", doNothing}
		return conn
	case len(c.clients) == 0:
		conn.problem = problem{"the pod has no sidecar connected to this agent", doNothing.offering(c.offerSidecar())}
		return conn
	}
	client := &c.clients[len(c.clients)-1]
	node, err := resources.ParseClient(client.Node)
	if err != nil {
		conn.problem = problem{relayed(err.Error()), do("correct the sidecar's bootstrap")}
		return conn
	}
	conn.canRedirect = node.Redirect
	if conn.problem = c.explainNotRedirected(client, &node); conn.cause != "" {
		return conn
	}
	addresses := c.dialedAddresses(&conn.to)
	if len(addresses) == 0 {
		conn.problem = problem{
			cmp.Or(c.addDefaultPort(relayed(conn.to.Reason)), "the authority does not resolve to a known address"),
			doNothing,
		}
		conn.isUnresolved = conn.to.Reason != ""
	}
	c.tracePaths(&conn, addresses)
	return conn
}

// dialedAddresses returns the addresses that an application connects to when it dials the authority.
func (c *call) dialedAddresses(to *resources.Resolution) []netip.AddrPort {
	if addr, err := netip.ParseAddrPort(c.dialed); err == nil {
		return []netip.AddrPort{addr}
	}
	var all []netip.AddrPort
	if s := c.Directory.Service(to.Service); s != nil && !s.Headless && to.Reason == "" {
		for _, ip := range s.ClusterIPs {
			all = append(all, netip.AddrPortFrom(ip, to.Port))
		}
		return all
	}
	for _, ep := range to.Members {
		isLeaving := ep.Absent != "" || ep.State == nodecache.Draining.String() // DNS omits it
		if addr, err := netip.ParseAddrPort(ep.Address); err == nil && (!isLeaving || !c.namesHeadless(to)) {
			all = append(all, addr)
		}
	}
	return all
}

// describeProtocol describes the first endpoint port on which discovery found no gRPC services. It returns "" if there
// is none.
func (c *call) describeProtocol(to *resources.Resolution) phrase {
	for _, ep := range to.Members {
		r := c.Store.WithUID(ep.UID)
		if ep.UID == "" || r == nil {
			continue
		}
		if info, ok := c.portInfo(r, ep.Port); ok && info.State != nodecache.PortServes {
			return phrasef(" (port %d of pod %s: %s)", ep.Port, r, describePort(&info))
		}
	}
	return ""
}

// explainDirect predicts the result of a call that the sidecar does not parse, because it is sent directly or tunneled.
func (c *call) explainDirect(conn *connection) {
	c.isDirect = true
	to := &conn.to
	bypass := conn.describeBypass()
	if len(c.clients) == 0 {
		bypass = "the call is sent directly"
	}
	if conn.isTunneled {
		c.tls = c.Publisher.TLSCallers()[c.From]
	}
	c.add(aboutRedirect, "%s: %s", bypass, conn.cause)
	if !conn.isUnresolved { // otherwise, the result already includes the reason
		bypass += ": " + conn.cause
	}
	defer func() { c.Cause = bypass + "; " + c.Cause }()
	service := c.Directory.Service(to.Service)
	switch {
	case !c.isHTTP && c.name.Service == "":
		c.set(result{codeUnimplemented, "", problem{
			phrasef("malformed path %q: must be /package.Service/Method", plain(c.Path)),
			do("use a path of the form /package.Service/Method"),
		}})
		return
	case service != nil && service.External != "":
		c.set(result{codeOK, "", problem{
			phrasef("sent to %s, which the agent cannot inspect: Service %s is an ExternalName for it",
				relayed(service.External), to.Service),
			conn.advice,
		}})
		return
	case to.Reason != "" && to.Service == (nodecache.Name{}) && c.dialedNode() != "":
		c.set(c.explainNodeAddress())
		return
	case to.Reason != "" && to.Service == (nodecache.Name{}) && c.isOutside():
		c.set(result{codeOK, "", problem{
			phrasef("sent to %s, which is outside the cluster and cannot be inspected", relayed(c.dialed)),
			doNothing,
		}})
		return
	case to.Reason != "":
		p, _ := c.explainUnresolved(to)
		c.fail(p)
		return
	}
	c.addRefusedRoutes(c.Directory, to.Service, to.Service.Namespace, c.namespace)
	if len(c.Directory.RoutesOf(to.Service)) > 0 {
		c.add(aboutRoutes, "Gateway API routes do not apply to this call").expectIf(c.mayReconnect())
	}
	c.setService(to)
	target := c.addTarget(resolutionName(to), to.Service, c.name.Service, to.Members)
	otherPort := slices.IndexFunc(to.Members, func(ep resources.TargetEndpointView) bool { return ep.Absent == "" && ep.Port != to.Port })
	switch {
	case len(target.endpoints) == 0:
		c.fail(target.noPod)
	case service != nil && service.Headless && otherPort >= 0:
		port := to.Members[otherPort].Port
		c.fail(problem{
			c.addDefaultPort(phrasef("Service %s is headless, so its name resolves to the pods, which listen on port %d",
				to.Service, port)),
			do("dial port %d, or give the Service a ClusterIP", port),
		})
	default:
		r := c.reach(target)
		if r.advice == doNothing {
			r.advice = conn.advice
		} else if c.From != "" && len(c.clients) == 0 && r.advice.isOptional {
			r.advice = r.advice.offering(c.offerSidecar())
		}
		c.adviseMarking(conn, &r)
		c.set(r)
	}
}

// The ports that clients dial if the target has none. For gRPC, see parseTarget in grpc-go's DNS resolver.
const (
	defaultGRPCPort = "443"
	defaultHTTPPort = "80"
)

// withDefaultPort adds the client's default port to an authority that has none.
func withDefaultPort(authority string, isHTTP bool) string {
	if _, _, err := net.SplitHostPort(authority); err == nil {
		return authority
	}
	port := defaultGRPCPort
	if isHTTP {
		port = defaultHTTPPort
	}
	return net.JoinHostPort(strings.Trim(authority, "[]"), port)
}

func (c *call) dialsDefaultPort() bool { return c.dialed != "" && c.dialed != c.Authority }

// addDefaultPort prefixes a cause with a note if the client dialed its default port.
func (c *call) addDefaultPort(cause phrase) phrase {
	if cause == "" || !c.dialsDefaultPort() {
		return cause
	}
	var client, port phrase = "a gRPC client", defaultGRPCPort
	if c.isHTTP {
		client, port = "an HTTP client", defaultHTTPPort
	}
	return phrasef("%s has no port, so %s dials port %s: %s", relayed(c.Authority), client, port, cause)
}

// isOutside reports whether an authority that matches no Service or pod is outside the cluster: an IP address, or a DNS
// name that does not look like a cluster name.
func (c *call) isOutside() bool {
	host, _, err := net.SplitHostPort(withDefaultPort(c.Authority, c.isHTTP))
	if err != nil {
		return false
	}
	if _, err := netip.ParseAddr(host); err == nil {
		return true
	}
	host = strings.TrimSuffix(strings.ToLower(host), ".")
	labels := strings.Split(host, ".")
	if len(labels) == 1 || slices.Contains(labels, "svc") || c.ClusterDomain != "" && strings.HasSuffix(host, "."+c.ClusterDomain) {
		return false
	}
	return !slices.ContainsFunc(c.Directory.ServiceNames(), func(s nodecache.Name) bool {
		switch len(labels) {
		case 2: // SERVICE.NAMESPACE with one part misspelled, or HOSTNAME.SERVICE
			return s.Name == labels[0] || s.Namespace == labels[1] || s.Namespace == c.namespace && s.Name == labels[1]
		case 3: // HOSTNAME.SERVICE.NAMESPACE
			return s.Namespace == labels[2]
		}
		return false
	})
}
