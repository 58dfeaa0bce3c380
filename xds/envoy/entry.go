package envoy

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	transcoderv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/grpc_json_transcoder/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
	"github.com/fingerpost/fingerpost/xds/routes/transcode"
)

// maxWeight is the largest weight that the Gateway API allows.
const maxWeight = 1_000_000

// Share is one weighted backend of an entry.
type Share struct {
	Backend clustername.Backend // zero if the reference is invalid, which fails its calls
	Ref     nodecache.RouteBackend
	Weight  uint32 // never 0
}

// HasBackend reports whether the share has a valid backend.
func (s *Share) HasBackend() bool { return s.Backend != clustername.Backend{} }

// Targets are the backends of an entry.
type Targets struct {
	Shares []Share // empty if all weights are 0
	// Mirrors receive copies of the calls, with weights in parts per million. Invalid mirrors are omitted.
	Mirrors []Share
}

// All returns the shares and the mirrors.
func (t Targets) All() []Share { return slices.Concat(t.Shares, t.Mirrors) }

// checkEntry returns an error if an entry's calls must fail regardless of its backends.
func checkEntry(e routetable.Entry) error {
	if rule := e.RouteRule(); rule.Refused != "" {
		return errors.New(cmp.Or(rule.Detail, rule.Refused))
	}
	_, err := routetable.Normalize(e.RouteMatch())
	return err
}

// TargetsOf returns the backends of an entry, or none if it is refused. hasPort reports whether a Service has a port.
func TargetsOf(e routetable.Entry, hasPort func(nodecache.Name, uint16) bool) Targets {
	if checkEntry(e) != nil {
		return Targets{}
	}
	t := Targets{Shares: Shares(e, hasPort)}
	for _, ref := range e.RouteRule().Mirrors {
		if ref.Weight > 0 && ref.Refused == "" && hasPort(ref.Service, ref.Port) {
			t.Mirrors = append(t.Mirrors, Share{Backend: MirrorOf(e.Route.Kind, e.RouteMatch(), ref), Ref: ref, Weight: ref.Weight})
		}
	}
	return t
}

// Shares returns an entry's weighted backends, or none if all weights are 0. hasPort reports whether a Service has a
// port.
func Shares(e routetable.Entry, hasPort func(nodecache.Name, uint16) bool) []Share {
	var shares []Share
	for _, b := range e.RouteRule().Backends {
		if b.Weight == 0 {
			continue
		}
		s := Share{Weight: min(b.Weight, maxWeight), Ref: b}
		if b.Refused == "" && hasPort(b.Service, b.Port) {
			s.Backend = BackendOf(e.Route.Kind, e.RouteMatch(), b)
		}
		shares = append(shares, s)
	}
	return shares
}

// BackendOf returns the backend for calls that match m. A GRPCRoute match without a service, or with a regular
// expression, uses all of the Service's pods, because the called gRPC service is not known in advance.
func BackendOf(kind nodecache.RouteKind, m *nodecache.RouteMatch, ref nodecache.RouteBackend) clustername.Backend {
	b := clustername.Backend{Service: ref.Service, Port: ref.Port}
	if kind == nodecache.GRPCRoute && m.MethodType == nodecache.MatchExact && clustername.IsServiceName(m.Service) {
		b.GRPC = m.Service
	}
	return b
}

// MirrorOf returns the mirror backend for calls that match m.
func MirrorOf(kind nodecache.RouteKind, m *nodecache.RouteMatch, ref nodecache.RouteBackend) clustername.Backend {
	b := BackendOf(kind, m, ref)
	b.Mirror = clustername.MirrorHTTP
	if kind == nodecache.GRPCRoute {
		b.Mirror = clustername.MirrorGRPC
	}
	return b
}

// EntryName returns the name of an entry's routes, as shown in access logs.
func EntryName(e routetable.Entry) string {
	return fmt.Sprintf("%s/%s/%s/%d/%d", e.Route.Kind, e.Route.Namespace, e.Route.Name, e.Rule, e.Match)
}

// EntryRoutes returns an entry's Envoy routes, usually one. The last route handles whatever the others do not match.
//
// Envoy rejects a whole route table over one invalid route, so none is ever returned. A match that no call can meet
// yields no route, and any other problem yields a route that fails its calls. Both cases also return an error.
func EntryRoutes(e routetable.Entry, targets Targets) ([]*routev3.Route, error) {
	return entryRoutes(e, targets, corsOf(e.RouteRule()))
}

// entryRoutes returns an entry's routes with the given CORS filter, which may be nil.
func entryRoutes(e routetable.Entry, targets Targets, cors *nodecache.CORS) ([]*routev3.Route, error) {
	match, err := routeMatch(e)
	if err != nil {
		return nil, err
	}
	failing := func(err error) ([]*routev3.Route, error) {
		return []*routev3.Route{{Name: EntryName(e), Match: match, Action: failure(e, "cannot be applied: "+err.Error())}}, err
	}
	if err := checkEntry(e); err != nil {
		return failing(err)
	}
	var preflights []*routev3.Route
	if cors != nil {
		preflights = preflightRoutes(cors, e.RouteMatch().Verb, match)
	}
	routes, err := matchRoutes(e, match, targets, cors)
	if err == nil {
		err = nameRoutes(e, preflights)
	}
	if err != nil {
		return failing(err)
	}
	return append(preflights, routes...), nil
}

// matchRoutes returns an entry's validated Envoy routes for one match.
func matchRoutes(e routetable.Entry, match *routev3.RouteMatch, targets Targets, cors *nodecache.CORS) ([]*routev3.Route, error) {
	routes, err := applyRule(e, match, targets)
	if err != nil {
		return nil, err
	}
	if cors != nil {
		routes = withAllowedOrigins(cors, routes)
	}
	return routes, nameRoutes(e, routes)
}

// nameRoutes names the routes after their entry, and returns an error if Envoy would reject one.
func nameRoutes(e routetable.Entry, routes []*routev3.Route) error {
	for _, r := range routes {
		r.Name = EntryName(e)
		if err := r.ValidateAll(); err != nil {
			return err
		}
	}
	return nil
}

// applyRule applies the filters and backends of the entry's rule.
func applyRule(e routetable.Entry, match *routev3.RouteMatch, targets Targets) ([]*routev3.Route, error) {
	r := &routev3.Route{Match: match}
	var rewrite *nodecache.RouteFilter
	rule := e.RouteRule()
	for i := range rule.Filters {
		f := &rule.Filters[i]
		add, remove, err := headerChanges(f)
		if err != nil {
			return nil, err
		}
		switch f.Type {
		case nodecache.FilterRequestHeaders:
			r.RequestHeadersToAdd, r.RequestHeadersToRemove = add, remove
		case nodecache.FilterResponseHeaders:
			r.ResponseHeadersToAdd, r.ResponseHeadersToRemove = add, remove
		case nodecache.FilterRedirect:
			return redirect(r, e.RouteMatch(), f)
		case nodecache.FilterRewrite:
			rewrite = f
		}
	}
	action, err := forward(e, targets.Shares)
	if err != nil || action == nil {
		r.Action = failure(e, "has no backend that can be called")
		return []*routev3.Route{r}, err
	}
	action.RequestMirrorPolicies = mirrorPolicies(targets.Mirrors)
	r.Action = &routev3.Route_Route{Route: action}
	if rule.Session != nil {
		if err := applySession(r, e, targets.Shares); err != nil {
			return nil, err
		}
	}
	if rewrite == nil {
		return []*routev3.Route{r}, nil
	}
	return rewritePath(r, e.RouteMatch(), rewrite)
}

// describeFailure returns a message about an entry's rule, in printable ASCII and within Envoy's limit of 4 KiB for a
// body.
func describeFailure(e routetable.Entry, problem string) string {
	text := fmt.Sprintf("rule %d of %s %.253s/%.253s %.512s", e.Rule, e.Route.Kind, e.Route.Namespace, e.Route.Name, problem)
	return strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' || r == '%' { // % starts an escape in grpc-message, and a command operator in Envoy
			return '?'
		}
		return r
	}, text)
}

// failure returns the direct response for an entry that cannot be served. It is 500 for an HTTPRoute, as the Gateway
// API requires, and 503 for a GRPCRoute, which Envoy translates to UNAVAILABLE.
func failure(e routetable.Entry, problem string) *routev3.Route_DirectResponse {
	status := uint32(500)
	if e.Route.Kind == nodecache.GRPCRoute {
		status = 503
	}
	return &routev3.Route_DirectResponse{DirectResponse: &routev3.DirectResponseAction{
		Status: status,
		Body:   &corev3.DataSource{Specifier: &corev3.DataSource_InlineString{InlineString: describeFailure(e, problem)}},
	}}
}

// forward returns the action that sends calls to the shares, or nil if no share has a backend.
func forward(e routetable.Entry, shares []Share) (*routev3.RouteAction, error) {
	if !slices.ContainsFunc(shares, func(s Share) bool { return s.HasBackend() }) {
		return nil, nil
	}
	a := defaultAction()
	applyTimeoutsAndRetries(a, e.RouteRule())
	if len(shares) == 1 && len(shares[0].Ref.Filters) == 0 {
		a.ClusterSpecifier = &routev3.RouteAction_Cluster{Cluster: shares[0].Backend.String()}
		return a, nil
	}
	var sum uint64
	for _, s := range shares {
		sum += uint64(s.Weight)
	}
	weighted := &routev3.WeightedCluster{}
	for _, s := range shares {
		// Envoy rejects weights whose sum exceeds 32 bits.
		w := &routev3.WeightedCluster_ClusterWeight{Name: unresolvedCluster, Weight: number(uint32(uint64(s.Weight) / (sum/math.MaxUint32 + 1)))}
		if s.HasBackend() {
			w.Name = s.Backend.String()
			if err := applyBackendFilters(w, s.Ref.Filters); err != nil {
				return nil, err
			}
		} else {
			// Envoy's reply for a missing cluster has no body, but gets the route's response headers.
			w.ResponseHeadersToAdd = []*corev3.HeaderValueOption{{
				Header: &corev3.HeaderValue{Key: "grpc-message", Value: ShareFailure(e, s.Ref)},
			}}
			if e.Route.Kind == nodecache.HTTPRoute {
				a.ClusterNotFoundResponseCode = routev3.RouteAction_INTERNAL_SERVER_ERROR
			}
		}
		weighted.Clusters = append(weighted.Clusters, w)
	}
	a.ClusterSpecifier = &routev3.RouteAction_WeightedClusters{WeightedClusters: weighted}
	return a, nil
}

// ShareFailure returns the status message of the calls that a rule assigns to an invalid backend, if it has other
// backends.
func ShareFailure(e routetable.Entry, ref nodecache.RouteBackend) string {
	if ref.Service == (nodecache.Name{}) {
		return describeFailure(e, "selected a backend that is not a Service")
	}
	return describeFailure(e, fmt.Sprintf("selected port %d of Service %s, which cannot be called", ref.Port, ref.Service))
}

// mirrorPolicies returns the request mirror policies for the mirrors.
func mirrorPolicies(mirrors []Share) []*routev3.RouteAction_RequestMirrorPolicy {
	var out []*routev3.RouteAction_RequestMirrorPolicy
	for _, m := range mirrors {
		out = append(out, &routev3.RouteAction_RequestMirrorPolicy{
			Cluster: m.Backend.String(),
			RuntimeFraction: &corev3.RuntimeFractionalPercent{DefaultValue: &typev3.FractionalPercent{
				Numerator: m.Weight, Denominator: typev3.FractionalPercent_MILLION,
			}},
			// Keep the application's original authority.
			DisableShadowHostSuffixAppend: true,
		})
	}
	return out
}

// applyTimeoutsAndRetries overrides the defaults with a rule's timeouts and retries.
func applyTimeoutsAndRetries(a *routev3.RouteAction, rule *nodecache.RouteRule) {
	if rule.Timeout > 0 {
		a.Timeout = duration(rule.Timeout)
	}
	if rule.BackendTimeout > 0 {
		a.RetryPolicy.PerTryTimeout = duration(rule.BackendTimeout)
	}
	retry := rule.Retry
	if retry == nil {
		return
	}
	a.RetryPolicy.NumRetries = number(uint32(min(retry.Attempts, math.MaxInt32)))
	if rule.BackendTimeout > 0 {
		// Envoy has no narrower condition for an attempt that timed out. The server may have processed either.
		a.RetryPolicy.RetryOn += ",reset"
	}
	if len(retry.Codes) > 0 {
		a.RetryPolicy.RetryPriority = nil // an error response does not mean that the priority is unreachable
		a.RetryPolicy.RetryOn = strings.Join(
			append([]string{a.RetryPolicy.RetryOn, "retriable-status-codes"}, grpcConditions(retry.Codes)...), ",")
		for _, code := range retry.Codes {
			a.RetryPolicy.RetriableStatusCodes = append(a.RetryPolicy.RetriableStatusCodes, uint32(code))
		}
	}
	a.RetryPolicy.RetryBackOff = routeBackOff(retry)
}

// TranscoderConfig returns the gRPC-JSON transcoder configuration for a descriptor set.
func TranscoderConfig(set *transcode.Set) *anypb.Any {
	return pack(&transcoderv3.GrpcJsonTranscoder{
		DescriptorSet:     &transcoderv3.GrpcJsonTranscoder_ProtoDescriptorBin{ProtoDescriptorBin: set.Descriptors},
		Services:          set.Services,
		ConvertGrpcStatus: true,
		// A request with unknown parameters may be meant for the server's own HTTP handler.
		RequestValidationOptions: &transcoderv3.GrpcJsonTranscoder_RequestValidationOptions{RejectUnknownQueryParameters: true},
	})
}

// TranscodedRoutes returns the routes for an entry's calls after they are transcoded from JSON. Envoy then routes the
// request again using the gRPC path. The filter preserves the original method and path in two headers.
func TranscodedRoutes(e routetable.Entry, targets Targets, services []string) ([]*routev3.Route, error) {
	var out []*routev3.Route
	for _, service := range services {
		narrowed := Targets{Shares: slices.Clone(targets.Shares), Mirrors: slices.Clone(targets.Mirrors)}
		for _, shares := range [][]Share{narrowed.Shares, narrowed.Mirrors} {
			for i := range shares {
				if shares[i].HasBackend() {
					shares[i].Backend = shares[i].Backend.For(service)
				}
			}
		}
		for _, path := range originalPaths(e.RouteMatch()) {
			match, err := routeMatch(e)
			if err != nil {
				return nil, err
			}
			match.PathSpecifier = &routev3.RouteMatch_Prefix{Prefix: "/" + service + "/"}
			match.QueryParameters = nil // now part of the request message
			for _, h := range match.Headers {
				if h.Name == ":method" {
					h.Name = "x-envoy-original-method"
				}
			}
			match.Headers = append(match.Headers, path)
			routes, err := matchRoutes(e, match, narrowed, corsOf(e.RouteRule()))
			if err != nil {
				return nil, err
			}
			out = append(out, routes...)
		}
	}
	return out, nil
}

// originalPathHeader holds the original path of a call that was transcoded from JSON.
const originalPathHeader = "x-envoy-original-path"

// originalPaths returns matchers for the original path of a transcoded call, including its query.
func originalPaths(m *nodecache.RouteMatch) []*routev3.HeaderMatcher {
	exact := func(path string) *routev3.HeaderMatcher {
		return headerMatcher(originalPathHeader, matchValue(path, nodecache.MatchExact))
	}
	prefixed := func(path string) *routev3.HeaderMatcher {
		return headerMatcher(originalPathHeader, &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: path}})
	}
	prefix := routetable.Prefix(m.Path)
	switch {
	case m.PathType == nodecache.MatchExact:
		return []*routev3.HeaderMatcher{exact(m.Path), prefixed(m.Path + "?")}
	case m.PathType == nodecache.MatchRegex || prefix == "":
		return []*routev3.HeaderMatcher{prefixed("/")}
	}
	return []*routev3.HeaderMatcher{exact(prefix), prefixed(prefix + "/"), prefixed(prefix + "?")}
}
