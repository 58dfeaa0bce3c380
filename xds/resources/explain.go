package resources

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/envoy"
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

// Choice is the result of matching a call against a Service's routes.
type Choice struct {
	// VirtualHost is the virtual host's name in the route table. Service and Port are resolved from the authority.
	VirtualHost string
	Service     nodecache.Name
	Port        uint16
	// Kind is the kind of the routes in effect. Conflicted lists the HTTPRoutes that are overridden by GRPCRoutes.
	Kind       nodecache.RouteKind
	Conflicted []*nodecache.Route
	// Route is the matching route, or nil. Rule and Match are the indexes of its matching rule and match.
	Route       *nodecache.Route
	Rule, Match int
	// Status and Text are the HTTP status and body of the sidecar's local reply, sent if no route matches, the rule
	// redirects, or no backend is valid. Status is 0 if the call is forwarded to Shares.
	Status int
	Text   string
	// Flaw is set if the rule is refused or cannot be translated for Envoy, which fails all of its calls.
	Flaw string
	// Shares are the backends that may receive the call. It is empty if the rule has no backends.
	Shares []Share
	// Missing is the HTTP status for calls to a share without a cluster.
	Missing int
	// Transcoded is the gRPC method, as pkg.Service/Method, that a non-gRPC request is transcoded to. Shares then
	// refers to that method. It is empty if the call is not transcoded.
	Transcoded string
	// Transcodes lists the gRPC services that the rule transcodes JSON requests to. NotTranscoded is the reason if a
	// backend has descriptors that are not used.
	Transcodes    []string
	NotTranscoded string
}

// Share is one weighted backend of a rule.
type Share struct {
	// Cluster is empty if calls fail because the backend does not exist or is not permitted.
	Cluster string
	Weight  uint32 // relative to the sum over all shares
	Backend nodecache.RouteBackend
	// Message is the gRPC status message of calls to a share without a cluster, if the rule has other shares.
	Message string

	target   clustername.Backend
	compiler *Compiler
}

// Choose matches a call from a client in the namespace against the routes attached to the authority. grpc indicates a
// gRPC request body. It returns false if the Service has no attached routes, in which case the default route applies.
func (c *Compiler) Choose(namespace, authority string, call routetable.Call, grpc bool) (Choice, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	authority = strings.ToLower(authority)
	for p := range c.routedPorts(namespace, oldestFirst(membersOf(c.parents))) {
		if slices.Contains(p.authorities, authority) {
			return c.choose(namespace, p, call, grpc), true
		}
	}
	return Choice{}, false
}

// choose matches a call against a port's routes. c.mu must be held.
func (c *Compiler) choose(namespace string, p routedPort, call routetable.Call, grpc bool) Choice {
	out := Choice{VirtualHost: p.virtualHost(), Service: p.service.Key(), Port: p.port.Port, Kind: p.table.Kind, Conflicted: p.table.Conflicted, Status: 404}
	p.table.Entries = slices.DeleteFunc(p.table.Entries, func(e routetable.Entry) bool { return envoy.CheckMatch(e) != nil })
	e, ok := p.table.Match(call)
	if !ok {
		return out
	}
	out.Route, out.Rule, out.Match, out.Status = e.Route, e.Rule, e.Match, 0
	targets := envoy.TargetsOf(e, c.hasPort)
	routes, err := envoy.EntryRoutes(e, targets)
	descriptors := c.descriptorsFor(e.Route.Kind, e.RouteRule())
	quota := &tableQuota{}
	if descriptors != nil {
		_, quota = c.previewHosts(namespace, out.Service)
	}
	switch {
	case err != nil:
		out.Flaw = err.Error()
	case quota.untranscoded[e]:
		out.NotTranscoded = budget.Transcoding.Exceeded(e.Route.Namespace, quota.transcodingLimit)
	case descriptors == nil:
		out.NotTranscoded = c.whyNotTranscoded(e.RouteRule())
	default:
		out.Transcodes = descriptors.set.Services
		if !grpc {
			out.Transcoded = descriptors.set.Method(call.Verb, call.Path)
		}
	}
	switch a := routes[len(routes)-1].Action.(type) {
	case *routev3.Route_DirectResponse:
		out.Status, out.Text = int(a.DirectResponse.Status), a.DirectResponse.Body.GetInlineString()
	case *routev3.Route_Redirect:
		out.Status = 302
		for _, f := range e.RouteRule().Filters {
			if f.Type == nodecache.FilterRedirect {
				out.Status = cmp.Or(f.Status, 302)
			}
		}
	case *routev3.Route_Route:
		out.Missing = 503
		if a.Route.ClusterNotFoundResponseCode == routev3.RouteAction_INTERNAL_SERVER_ERROR {
			out.Missing = 500
		}
	}
	service, _, _ := strings.Cut(out.Transcoded, "/")
	for _, s := range targets.Shares {
		share := Share{Weight: s.Weight, Backend: s.Ref, compiler: c}
		if s.HasBackend() {
			share.target = s.Backend.For(service)
			share.Cluster = share.target.String()
		} else if out.Status == 0 {
			share.Message = envoy.ShareFailure(e, s.Ref)
		}
		out.Shares = append(out.Shares, share)
	}
	return out
}

// previewHosts returns the virtual hosts that a namespace has once it has called some Services. c.mu must be held.
func (c *Compiler) previewHosts(namespace string, called ...nodecache.Name) ([]destination, *tableQuota) {
	parents, quota := c.tableParents(namespace), c.newTableQuota(namespace, func(string, error) {})
	for _, name := range called {
		if s := c.routed[name]; s != nil {
			parents = append(parents, s)
		}
	}
	hosts, _ := c.buildVirtualHosts(oldestFirst(slices.Values(parents)), quota)
	return hosts, quota
}

// Endpoints returns the endpoints of the share's backend, including those that receive no calls. It reads only dir. A
// share without a cluster has no endpoints.
func (s *Share) Endpoints(dir Services) []TargetEndpointView {
	v := dir.Service(s.target.Service)
	if s.Cluster == "" || v == nil {
		return nil
	}
	t := s.compiler.resolver(dir).ResolveBackend(v, s.target.Port)
	return viewCandidates(t.Candidates, s.target.GRPC)
}

// Called returns the gRPC service by which the share's endpoints are filtered, or "" if the cluster has all endpoints.
func (s *Share) Called() string { return s.target.GRPC }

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
	routed, _ := c.findRules(namespace, clustername.ForAuthority(host+port, service), &t)
	n.HasRules = routed != nil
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
