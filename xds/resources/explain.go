package resources

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/envoy"
	"github.com/fingerpost/fingerpost/xds/routes"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
)

// This file explains where a call goes. [Compiler.Choose] finds the matching route, [RouteByName] evaluates the default
// route, and [Compiler.Resolve] finds the endpoints.

// Call is a call that an application makes through its sidecar.
type Call struct {
	Namespace string // the caller's namespace
	Authority string // with or without a port
	Path      string // /pkg.Service/Method
	// IsHTTP is set if the content type is not gRPC's. That includes gRPC-Web.
	IsHTTP bool
	// Form is the sidecar's cluster mode.
	Form ClusterMode
	// Domain is the cluster's DNS domain. Empty means [DefaultClusterDomain].
	Domain string
}

// NameRoute is the result of evaluating a sidecar's default route for a call.
type NameRoute struct {
	VirtualHost string
	Route       string
	// Why is a short explanation of why this route matches.
	Why string
	// Service and Method are parsed from the path. They are empty if the path does not select the cluster.
	Service, Method string
	// ByPath is set if the call is addressed only by its gRPC service name.
	ByPath bool
	// Cluster receives the call if the sidecar has it; an on-demand sidecar requests it if it is missing. Otherwise the
	// call goes to Rest, if that is set and present, and finally to [UnknownCluster]. Cluster is empty if the call
	// always goes to UnknownCluster.
	Cluster, Rest string
}

// Authority returns the authority part of the cluster name, or "" if the call is addressed only by its gRPC service
// name.
func (r *NameRoute) Authority() string { return clustername.Parse(r.Cluster).Authority }

// RouteByName mirrors the Lua code of the default route, which handles every call that no other route matches (see
// [Compiler.Choose]).
func RouteByName(call Call) NameRoute {
	r := NameRoute{VirtualHost: envoy.Egress, Route: envoy.DefaultRoute, Why: "no other route matches the call"}
	r.Service, r.Method = envoy.ParseCallPath(call.Path)
	host, port := endpoints.SplitAuthority(call.Authority)
	isLoopback := endpoints.IsLoopback(host)
	if !isLoopback && (call.IsHTTP || len(r.Service) > clustername.MaxServiceName) {
		r.Service, r.Method = "", ""
	}
	if r.Service == "" && isLoopback {
		return r
	}
	r.ByPath = isLoopback
	if len(r.Service) > clustername.MaxServiceName || len(call.Authority) > clustername.MaxAuthority ||
		(r.ByPath && nodecache.IsInfrastructure(r.Service)) {
		return r
	}
	switch {
	case r.ByPath:
		r.Cluster = clustername.ForService(call.Namespace, r.Service).Name
	case call.Form == AllClusters:
		authority := endpoints.Canonicalize(cmp.Or(call.Domain, DefaultClusterDomain), call.Namespace, host, port)
		if r.Cluster = clustername.ForAuthority(authority, r.Service).Name; r.Service != "" {
			r.Rest = clustername.ForUndiscovered(authority).Name
		}
	default:
		r.Cluster = clustername.ForAuthority(host+port, r.Service).Name
	}
	return r
}

// Choose is [routes.Index.Choose].
func (c *Compiler) Choose(namespace, authority string, call routetable.Call, grpc bool) (routes.Choice, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.routes.Choose(namespace, authority, call, grpc)
}

// HedgeDelay is [routes.Index.HedgeDelay].
func (c *Compiler) HedgeDelay(call Call, choice *routes.Choice) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.routes.HedgeDelay(call.Namespace, call.Authority, call.Path, choice)
}

// ShareEndpoints returns the endpoints of a share's backend, including those that receive no calls. It reads only dir. A
// share without a cluster has no endpoints.
func (c *Compiler) ShareEndpoints(dir Services, s *routes.Share) []TargetEndpointView {
	v := dir.Service(s.Target.Service)
	if s.Cluster == "" || v == nil {
		return nil
	}
	t := c.resolver(dir).ResolveBackend(v, s.Target.Port)
	return viewCandidates(t.Candidates, s.Target.GRPC)
}

// NotCalledReason explains why an endpoint receives no calls. It is empty if the endpoint receives calls.
type NotCalledReason string

// Values of [NotCalledReason]. They are released API, and must not be reworded.
const (
	NoSuchPort   NotCalledReason = endpoints.NoSuchPort
	NotReady     NotCalledReason = endpoints.EndpointNotReady
	NoAddress    NotCalledReason = endpoints.NoAddress
	NotServed    NotCalledReason = endpoints.PodNotServing
	OtherNode    NotCalledReason = endpoints.OtherNode
	LacksService NotCalledReason = "it is known not to serve what is called"
	SameAddress  NotCalledReason = "another has the same address and port"
	NodeNotReady NotCalledReason = "Kubernetes calls its node NotReady, and other endpoints are ready"
)

// TargetEndpointView is an endpoint of a call's target.
type TargetEndpointView struct {
	EndpointView
	UID    string          // the pod's UID, if any
	Port   uint16          // the target port, or 0
	Absent NotCalledReason // empty if the endpoint receives the call
}

// viewCandidates returns views of the candidates for a call to the gRPC service, in order.
func viewCandidates(cs endpoints.Candidates, service string) []TargetEndpointView {
	called := cs.Endpoints(service)
	views := make([]TargetEndpointView, 0, len(cs))
	for i := range cs {
		c := &cs[i]
		v := TargetEndpointView{EndpointView: newEndpointView(c.Endpoint), UID: c.Pod.UID, Port: c.Addr.Port(), Absent: NotCalledReason(c.NotCalled)}
		place := slices.IndexFunc(called, func(e endpoints.Endpoint) bool { return e.Addr == c.Addr && e.Pod.UID == c.Pod.UID })
		switch {
		case v.Absent == NoSuchPort:
			v.Port = 0
		case v.Absent != "":
		case c.Lacks(service):
			v.Absent = LacksService
		case place >= 0:
			v.EndpointView = newEndpointView(called[place])
		case c.State == nodecache.OnNotReadyNode:
			v.Absent = NodeNotReady
		default:
			v.Absent = SameAddress
		}
		views = append(views, v)
	}
	return views
}

// Resolve resolves a call to a gRPC service at the authority, made by a client in the namespace. The call goes to the
// authority's Kubernetes endpoints, except those known not to serve the service.
func (c *Compiler) Resolve(dir Services, namespace, authority, service string) Resolution {
	if host, _ := endpoints.SplitAuthority(authority); endpoints.IsLoopback(host) {
		return Resolution{ByName: true, Answer: c.Lookup(namespace, service)}
	}
	r := c.resolver(dir)
	t := r.Resolve(namespace, authority, service)
	n := Resolution{Service: t.Service, Port: t.Port, Reason: t.Reason}
	host, port := endpoints.SplitAuthority(authority)
	c.mu.RLock()
	ref := clustername.ForAuthority(host+port, service)
	n.HasRules = c.routes.HasRules(namespace, ref, ref.Authority, &t)
	c.mu.RUnlock()
	if t.Reason != "" {
		return n
	}
	n.Members, n.Refused, n.Pending = viewCandidates(t.Candidates, service), t.Candidates.NoneServes(service), t.Candidates.Uncollected()
	if t.OnePod && len(n.Members) > 0 {
		n.Pod = n.Members[0].Pod
	}
	if v := r.Service(n.Service); v != nil && !t.OnePod && n.Service.Namespace == namespace && !nodecache.IsInfrastructure(service) {
		if port, ok := endpoints.PortOf(v.KubeService, n.Port); ok && len(v.Ports) > 0 {
			c.resolveCanonical(&n, &t, port, service)
		}
	}
	return n
}

// resolveCanonical fills in how a sidecar that preloads all clusters reaches the Service port.
func (c *Compiler) resolveCanonical(n *Resolution, t *endpoints.Target, port nodecache.ServicePort, service string) {
	n.Alias = endpoints.CanonicalAuthority(n.Service, n.Port)
	n.Known = service == "" || slices.Contains(t.Candidates.Services(), service)
	n.Rest = !n.Known && t.Candidates.MayServeOthers(port)
	isUnmarked := !n.Known && !n.Rest && !n.Refused && len(n.Pending) == 0 && n.Ready()
	c.mu.RLock()
	if scope := xds.AuthorityScope(n.Service.Namespace); c.authorityClusters[scope] != nil {
		if _, isRefused := c.authorityClusters[scope].refused[n.Service]; isRefused {
			n.Exceeded = budget.Preloaded.Exceeded(n.Service.Namespace, c.scale.Of(budget.Preloaded))
		}
		// Prefer the published state: a cluster is kept even after its last discoverable pod is gone.
		n.Known = c.hasCluster(clustername.ForAuthority(n.Alias, service).Name, scope)
		n.Rest = !n.Known && c.hasCluster(clustername.ForUndiscovered(n.Alias).Name, scope)
	}
	c.mu.RUnlock()
	if isUnmarked && !n.Known && !n.Rest {
		n.Silent = fmt.Sprintf("port %d of Service %s is not marked as gRPC, and none of its pods is known to serve %s", n.Port, n.Service, service)
	}
}
