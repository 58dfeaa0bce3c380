package gateway

import (
	"fmt"
	"slices"
	"time"

	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/fingerpost/fingerpost/nodecache"
)

// refusal describes why a rule is invalid: the reason for the route's Accepted condition, and a detail for its message.
type refusal struct {
	reason gatewayv1.RouteConditionReason
	detail string
}

func (r *refusal) Error() string { return r.detail }

// unsupported returns an UnsupportedValue refusal. Later API versions may add values, which must invalidate only the
// rule that uses them.
func unsupported(format string, args ...any) error {
	return &refusal{gatewayv1.RouteReasonUnsupportedValue, fmt.Sprintf(format, args...)}
}

// refuse marks the rule as invalid if err is not nil. The first reason wins.
func refuse(rule *nodecache.RouteRule, err error) {
	if err == nil || rule.Refused != "" {
		return
	}
	rule.Refused, rule.Detail = string(gatewayv1.RouteReasonUnsupportedValue), err.Error()
	if r, ok := err.(*refusal); ok {
		rule.Refused = string(r.reason)
	}
}

// newRule returns a rule with the given matches, or with matchAll if there are none.
func newRule[M any](name *gatewayv1.SectionName, matches []M, read func(*M) (nodecache.RouteMatch, error), matchAll nodecache.RouteMatch) nodecache.RouteRule {
	rule := nodecache.RouteRule{Name: string(ptr.Deref(name, "")), Timeout: -1, BackendTimeout: -1}
	for i := range matches {
		m, err := read(&matches[i])
		refuse(&rule, err)
		rule.Matches = append(rule.Matches, m)
	}
	if len(matches) == 0 {
		rule.Matches = []nodecache.RouteMatch{matchAll}
	}
	return rule
}

func httpRule(namespace string, in *gatewayv1.HTTPRouteRule) nodecache.RouteRule {
	rule := newRule(in.Name, in.Matches, httpMatch, nodecache.RouteMatch{Path: "/", PathType: nodecache.MatchPrefix})
	mirrors, filters := readMirrors(&rule, namespace, in.Filters, func(f *gatewayv1.HTTPRouteFilter) (bool, *gatewayv1.HTTPRequestMirrorFilter) {
		return f.Type == gatewayv1.HTTPRouteFilterRequestMirror, f.RequestMirror
	})
	rule.Mirrors, rule.Filters = mirrors, readFilters(&rule, filters, httpFilter)
	if len(rule.Mirrors) > 0 && slices.ContainsFunc(rule.Filters, func(f nodecache.RouteFilter) bool { return f.Type == nodecache.FilterRedirect }) {
		refuse(&rule, &refusal{gatewayv1.RouteReasonIncompatibleFilters, "RequestRedirect cannot be combined with RequestMirror"})
	}
	for i := range in.BackendRefs {
		ref := &in.BackendRefs[i]
		b := backend(namespace, &ref.BackendRef)
		b.Filters = readFilters(&rule, ref.Filters, httpFilter)
		rule.Backends = append(rule.Backends, b)
	}
	readSession(&rule, in.SessionPersistence)
	if t := in.Timeouts; t != nil {
		rule.Timeout, rule.BackendTimeout = duration(&rule, t.Request, -1), duration(&rule, t.BackendRequest, -1)
	}
	if r := in.Retry; r != nil {
		rule.Retry = &nodecache.RouteRetry{Attempts: max(0, ptr.Deref(r.Attempts, 0)), Backoff: duration(&rule, r.Backoff, 0)}
		for _, code := range r.Codes {
			rule.Retry.Codes = append(rule.Retry.Codes, int(code))
		}
	}
	return rule
}

func grpcRule(namespace string, in *gatewayv1.GRPCRouteRule) nodecache.RouteRule {
	rule := newRule(in.Name, in.Matches, grpcMatch, nodecache.RouteMatch{})
	mirrors, filters := readMirrors(&rule, namespace, in.Filters, func(f *gatewayv1.GRPCRouteFilter) (bool, *gatewayv1.HTTPRequestMirrorFilter) {
		return f.Type == gatewayv1.GRPCRouteFilterRequestMirror, f.RequestMirror
	})
	rule.Mirrors, rule.Filters = mirrors, readFilters(&rule, filters, grpcFilter)
	for i := range in.BackendRefs {
		ref := &in.BackendRefs[i]
		b := backend(namespace, &ref.BackendRef)
		b.Filters = readFilters(&rule, ref.Filters, grpcFilter)
		rule.Backends = append(rule.Backends, b)
	}
	readSession(&rule, in.SessionPersistence)
	return rule
}

// readSession converts a rule's session persistence. The rule's backends must already be set.
func readSession(rule *nodecache.RouteRule, in *gatewayv1.SessionPersistence) {
	if in == nil {
		return
	}
	s := &nodecache.RouteSession{Name: ptr.Deref(in.SessionName, ""), TTL: duration(rule, in.AbsoluteTimeout, 0)}
	lifetime := gatewayv1.SessionCookieLifetimeType
	if in.CookieConfig != nil {
		lifetime = ptr.Deref(in.CookieConfig.LifetimeType, lifetime)
	}
	isPermanent := lifetime == gatewayv1.PermanentCookieLifetimeType
	switch t := ptr.Deref(in.Type, gatewayv1.CookieBasedSessionPersistence); t {
	case gatewayv1.CookieBasedSessionPersistence:
	case gatewayv1.HeaderBasedSessionPersistence:
		s.Header, isPermanent = true, false
	default:
		refuse(rule, unsupported("unsupported session persistence type %q", t))
	}
	var backends int
	for _, b := range rule.Backends {
		if b.Weight > 0 {
			backends++
		}
	}
	switch {
	case s.Name != "" && !isToken(s.Name):
		refuse(rule, unsupported("invalid sessionName %q", s.Name))
	case isPermanent && s.TTL == 0:
		refuse(rule, unsupported("a permanent cookie requires absoluteTimeout"))
	case !isPermanent && s.TTL > 0:
		refuse(rule, unsupported("absoluteTimeout requires a permanent cookie"))
	case backends > 1:
		refuse(rule, unsupported("session persistence supports only one backend, found %d", backends))
	}
	rule.Session = s
}

// duration parses a GEP-2257 duration, which is a non-negative Go duration.
func duration(rule *nodecache.RouteRule, d *gatewayv1.Duration, none time.Duration) time.Duration {
	if d == nil {
		return none
	}
	v, err := time.ParseDuration(string(*d))
	if err != nil || v < 0 {
		refuse(rule, unsupported("invalid duration %q", *d))
		return none
	}
	return v
}
