package envoy

import (
	"net/http"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	statev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	httprbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	setstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/set_filter_state/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

const (
	rbacFilter = "envoy.filters.http.rbac"
	// Per-connection filter state: the DNS names in the caller's certificate, and the authz.FormatCaller value.
	namesState, callerState = callstats.TunnelCallerNames, "fingerpost.caller"
	callerFormat            = "%FILTER_STATE(" + callerState + ":PLAIN)%"
	// Route metadata that lists the route's policies. The denial message refers to it, because the message is part of
	// the listener, which must not change.
	policiesMetadata, policiesKey = "fingerpost", "policies"
)

// nameCaller returns a filter that computes the caller's name once per connection. The name omits the pod, so that a
// server's counters do not grow with its callers' replicas. It is not used for authorization decisions.
func nameCaller() *listenerv3.Filter {
	pattern := mtls.Identity{Workload: `([^,]+)\`, Namespace: `[^.,]+\`}.WorkloadName()
	workload := `%CEL(re.extract(string(filter_state['` + namesState + `']), r'` + pattern + `', r'\1'))%`
	return networkFilter(SetFilterState, &setstatev3.Config{OnDownstreamTlsHandshake: []*statev3.FilterStateValue{
		textState(namesState, "%DOWNSTREAM_PEER_DNS_SAN%"),
		textState(callerState, authz.FormatCaller(workload, "%DOWNSTREAM_PEER_URI_SAN%")),
	}})
}

// addAuthorization makes the connection manager enforce its routes' authorization rules.
func addAuthorization(m *hcmv3.HttpConnectionManager) {
	filter := httpFilter(rbacFilter, &httprbacv3.RBAC{})
	filter.Disabled = true // enabled per route
	m.HttpFilters = append([]*hcmv3.HttpFilter{filter}, m.HttpFilters...)

	m.LocalReplyConfig = &hcmv3.LocalReplyConfig{Mappers: append(m.GetLocalReplyConfig().GetMappers(), &hcmv3.ResponseMapper{
		Filter:             isForbidden(),
		BodyFormatOverride: textFormat(denial),
		HeadersToAdd:       markRejection(callstats.Denied),
	})}
}

// denial formats as the message for a denied call.
var denial = authz.Refusal(callerFormat, callTag.Path, "%METADATA(ROUTE:"+policiesMetadata+":"+policiesKey+")%")

func isForbidden() *accesslogv3.AccessLogFilter { return codeIs(http.StatusForbidden) }

func codeIs(code uint32) *accesslogv3.AccessLogFilter {
	filter := codeIsAtLeast(code)
	filter.GetStatusCodeFilter().Comparison.Op = accesslogv3.ComparisonFilter_EQ
	return filter
}

// setRules configures a route to make the same decisions as [authz.Rules.Decide]. kind describes the route's calls:
// requests, or the tunnels to one port.
func setRules(route *routev3.Route, rules authz.Rules, kind authz.Call) {
	active, otherwise := rules.Active()
	if otherwise == authz.Allowed {
		return
	}
	engine := &rbacv3.RBAC{Action: rbacv3.RBAC_ALLOW, Policies: map[string]*rbacv3.Policy{}}
	for _, p := range active {
		for _, rule := range p.AllRules() {
			// No header of a tunnel affects the decision, so a tunnel cannot pose as a call to a method.
			permission := anyCall()
			if !kind.Tunnel {
				permission = requestPermission(rule)
			} else if !rule.Covers(kind) {
				continue
			}
			policy := &rbacv3.Policy{Permissions: []*rbacv3.Permission{permission}}
			for _, source := range rule.Sources {
				policy.Principals = append(policy.Principals, principal(source))
			}
			engine.Policies[p.Name+"/"+rule.Name] = policy
		}
	}
	config := &httprbacv3.RBAC{Rules: engine}
	if otherwise == authz.ShadowRefused {
		config = &httprbacv3.RBAC{ShadowRules: engine}
	}
	route.TypedPerFilterConfig = map[string]*anypb.Any{rbacFilter: pack(&httprbacv3.RBACPerRoute{Rbac: config})}
	route.Metadata = &corev3.Metadata{FilterMetadata: map[string]*structpb.Struct{
		policiesMetadata: {Fields: map[string]*structpb.Value{policiesKey: structpb.NewStringValue(active.String())}},
	}}
}

// principal matches a source. Envoy compares the certificate's URI, DNS names and subject, whose formats cannot be
// confused with each other.
func principal(s authz.Source) *rbacv3.Principal {
	var name *matcherv3.StringMatcher
	switch a := s.ServiceAccount; {
	case s.Workload != nil:
		name = textIs(mtls.Identity{Namespace: s.Workload.Namespace, Workload: s.Workload.Name}.WorkloadName())
	case a.Namespace == authz.Any:
		name = textBegins(mtls.URIPrefix)
	case a.Name == authz.Any:
		name = textBegins(mtls.Identity{Namespace: a.Namespace}.URI().String())
	default:
		name = textIs(mtls.Identity{Namespace: a.Namespace, ServiceAccount: a.Name}.URI().String())
	}
	return &rbacv3.Principal{Identifier: &rbacv3.Principal_Authenticated_{Authenticated: &rbacv3.Principal_Authenticated{PrincipalName: name}}}
}

// requestPermission matches a rule's requests. The port comes from the server name, because all connections arrive on
// the sidecar's port.
func requestPermission(rule authz.Rule) *rbacv3.Permission {
	requests := methodPermission(rule.GRPC)
	if rule.HTTP != nil {
		requests = requireAll(httpPermission(rule.HTTP), unambiguousRequest())
	}
	if rule.Ports == nil {
		return requests
	}
	var ports []*rbacv3.Permission
	for _, port := range rule.Ports {
		ports = append(ports, &rbacv3.Permission{
			Rule: &rbacv3.Permission_RequestedServerName{RequestedServerName: namesPort(uint16(port))},
		})
	}
	return requireAll(requireAny(ports...), requests)
}

// methodPermission matches calls to the services on the exact path that the server receives.
func methodPermission(services []authz.GRPCService) *rbacv3.Permission {
	if services == nil {
		return anyCall()
	}
	// A prefix match by itself would allow /a.A/../b.B/M. The service name is kept out of the regular expression,
	// because Envoy limits its size.
	oneMethod := headerPermission(":path", textMatches(`/[\w.]+/\w+`))
	var paths []*rbacv3.Permission
	for _, s := range services {
		prefix := "/" + s.Service + "/"
		if s.AllowsAllMethods() {
			paths = append(paths, requireAll(headerPermission(":path", textBegins(prefix)), oneMethod))
			continue
		}
		for _, method := range s.Methods {
			paths = append(paths, headerPermission(":path", textIs(prefix+method)))
		}
	}
	return requireAll(requireAny(paths...), headerPermission("content-type", textBegins("application/grpc")))
}

func headerPermission(name string, m *matcherv3.StringMatcher) *rbacv3.Permission {
	return &rbacv3.Permission{Rule: &rbacv3.Permission_Header{Header: &routev3.HeaderMatcher{
		Name: name, HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: m},
	}}}
}

func anyCall() *rbacv3.Permission { return &rbacv3.Permission{Rule: &rbacv3.Permission_Any{Any: true}} }

func requireAll(rules ...*rbacv3.Permission) *rbacv3.Permission {
	return &rbacv3.Permission{Rule: &rbacv3.Permission_AndRules{AndRules: &rbacv3.Permission_Set{Rules: rules}}}
}

func requireAny(rules ...*rbacv3.Permission) *rbacv3.Permission {
	return &rbacv3.Permission{Rule: &rbacv3.Permission_OrRules{OrRules: &rbacv3.Permission_Set{Rules: rules}}}
}

// namesPort matches the server names that select a port. It compares exactly the digits that [setDestination] uses.
func namesPort(port uint16) *matcherv3.StringMatcher {
	return textBegins(mtls.ServerName("", port)[:mtls.PortDigits])
}

func textIs(text string) *matcherv3.StringMatcher {
	return &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Exact{Exact: text}}
}

func textBegins(prefix string) *matcherv3.StringMatcher {
	return &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: prefix}}
}

func textMatches(expression string) *matcherv3.StringMatcher {
	return &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_SafeRegex{SafeRegex: &matcherv3.RegexMatcher{Regex: expression}}}
}
