package routes

import (
	"cmp"
	"slices"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/envoy"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
)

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
	// Target is the backend behind Cluster. Its GRPC is empty if the cluster has all endpoints.
	Target clustername.Backend
}

// Choose matches a call from a client in the namespace against the routes attached to the authority. grpc indicates a
// gRPC request body. It returns false if the Service has no attached routes, in which case the default route applies.
func (x *Index) Choose(namespace, authority string, call routetable.Call, grpc bool) (Choice, bool) {
	authority = strings.ToLower(authority)
	for p := range x.routedPorts(namespace, oldestFirst(membersOf(x.parents))) {
		if slices.Contains(p.authorities, authority) {
			return x.choose(namespace, p, call, grpc), true
		}
	}
	return Choice{}, false
}

// choose matches a call against a port's routes.
func (x *Index) choose(namespace string, p routedPort, call routetable.Call, grpc bool) Choice {
	out := Choice{VirtualHost: p.virtualHost(), Service: p.service.Key(), Port: p.port.Port, Kind: p.table.Kind, Conflicted: p.table.Conflicted, Status: 404}
	p.table.Entries = slices.DeleteFunc(p.table.Entries, func(e routetable.Entry) bool { return envoy.CheckMatch(e) != nil })
	e, ok := p.table.Match(call)
	if !ok {
		return out
	}
	out.Route, out.Rule, out.Match, out.Status = e.Route, e.Rule, e.Match, 0
	targets := envoy.TargetsOf(e, x.hasPort)
	routes, err := envoy.EntryRoutes(e, targets)
	descriptors := x.descriptorsFor(e.Route.Kind, e.RouteRule())
	quota := &tableQuota{}
	if descriptors != nil {
		_, quota = x.previewHosts(namespace, out.Service)
	}
	switch {
	case err != nil:
		out.Flaw = err.Error()
	case quota.untranscoded[e]:
		out.NotTranscoded = budget.Transcoding.Exceeded(e.Route.Namespace, quota.transcodingLimit)
	case descriptors == nil:
		out.NotTranscoded = x.whyNotTranscoded(e.RouteRule())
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
	grpcService, _, _ := strings.Cut(out.Transcoded, "/")
	for _, s := range targets.Shares {
		share := Share{Weight: s.Weight, Backend: s.Ref}
		if s.HasBackend() {
			share.Target = s.Backend.For(grpcService)
			share.Cluster = share.Target.String()
		} else if out.Status == 0 {
			share.Message = envoy.ShareFailure(e, s.Ref)
		}
		out.Shares = append(out.Shares, share)
	}
	return out
}

// previewHosts returns the virtual hosts that a namespace has once it has called some Services.
func (x *Index) previewHosts(namespace string, called ...nodecache.Name) ([]destination, *tableQuota) {
	parents, quota := x.tableParents(namespace), x.newTableQuota(namespace, func(string, error) {})
	for _, name := range called {
		if s := x.services[name]; s != nil {
			parents = append(parents, s)
		}
	}
	hosts, _ := x.buildVirtualHosts(oldestFirst(slices.Values(parents)), quota)
	return hosts, quota
}
