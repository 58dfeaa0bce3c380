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

// ignore records that the rule is served without one of its parts.
func ignore(rule *nodecache.RouteRule, part, format string, args ...any) {
	rule.Ignored = append(rule.Ignored, part+" is ignored: "+fmt.Sprintf(format, args...))
}

// refuse makes the rule fail its calls if err is not nil. The first reason wins.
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
func newRule[M any](name *gatewayv1.SectionName, matches []M, read func(*matchReader, *M), matchAll nodecache.RouteMatch) nodecache.RouteRule {
	rule := nodecache.RouteRule{Name: string(ptr.Deref(name, "")), Timeout: -1, BackendTimeout: -1}
	for i := range matches {
		r := matchReader{rule: &rule, index: i}
		read(&r, &matches[i])
		r.finish()
	}
	if len(matches) == 0 {
		rule.Matches = []nodecache.RouteMatch{matchAll}
	}
	return rule
}

func httpRule(namespace string, in *gatewayv1.HTTPRouteRule) nodecache.RouteRule {
	rule := newRule(in.Name, in.Matches, (*matchReader).readHTTP, nodecache.RouteMatch{Path: "/", PathType: nodecache.MatchPrefix})
	mirrors, filters := readMirrors(&rule, namespace, in.Filters, func(f *gatewayv1.HTTPRouteFilter) (bool, *gatewayv1.HTTPRequestMirrorFilter) {
		return f.Type == gatewayv1.HTTPRouteFilterRequestMirror, f.RequestMirror
	})
	rule.Mirrors = mirrors
	readRuleFilters(&rule, filters, httpFilter)
	if len(rule.Mirrors) > 0 && slices.ContainsFunc(rule.Filters, func(f nodecache.RouteFilter) bool { return f.Type == nodecache.FilterRedirect }) {
		rule.Mirrors = nil
		ignore(&rule, "RequestMirror", "it cannot be combined with RequestRedirect")
	}
	for i := range in.BackendRefs {
		ref := &in.BackendRefs[i]
		b := backend(namespace, &ref.BackendRef)
		readBackendFilters(&rule, &b, ref.Filters, httpFilter)
		rule.Backends = append(rule.Backends, b)
	}
	if t := in.Timeouts; t != nil {
		rule.Timeout = duration(&rule, "timeouts.request", t.Request, -1)
		rule.BackendTimeout = duration(&rule, "timeouts.backendRequest", t.BackendRequest, -1)
	}
	if in.Retry != nil {
		rule.Retry = readRetry(&rule, in.Retry)
	}
	return rule
}

// defaultAttempts is the CRD's default. Files and the CRDs before Gateway API 1.7 leave the field unset.
const defaultAttempts = 1

func readRetry(rule *nodecache.RouteRule, in *gatewayv1.HTTPRouteRetry) *nodecache.RouteRetry {
	retry := &nodecache.RouteRetry{
		Attempts: ptr.Deref(in.Attempts, defaultAttempts),
		Backoff:  duration(rule, "retry.backoff", in.Backoff, 0),
	}
	if retry.Attempts < 0 {
		ignore(rule, "retry.attempts", "%d is negative, so calls are not retried", retry.Attempts)
		retry.Attempts = 0
	}
	for _, code := range in.Codes {
		retry.Codes = append(retry.Codes, int(code))
	}
	return retry
}

func grpcRule(namespace string, in *gatewayv1.GRPCRouteRule) nodecache.RouteRule {
	rule := newRule(in.Name, in.Matches, (*matchReader).readGRPC, nodecache.RouteMatch{})
	mirrors, filters := readMirrors(&rule, namespace, in.Filters, func(f *gatewayv1.GRPCRouteFilter) (bool, *gatewayv1.HTTPRequestMirrorFilter) {
		return f.Type == gatewayv1.GRPCRouteFilterRequestMirror, f.RequestMirror
	})
	rule.Mirrors = mirrors
	readRuleFilters(&rule, filters, grpcFilter)
	for i := range in.BackendRefs {
		ref := &in.BackendRefs[i]
		b := backend(namespace, &ref.BackendRef)
		readBackendFilters(&rule, &b, ref.Filters, grpcFilter)
		rule.Backends = append(rule.Backends, b)
	}
	return rule
}

// duration parses a GEP-2257 duration, which is a non-negative Go duration.
func duration(rule *nodecache.RouteRule, field string, d *gatewayv1.Duration, none time.Duration) time.Duration {
	if d == nil {
		return none
	}
	v, err := time.ParseDuration(string(*d))
	if err != nil || v < 0 {
		ignore(rule, field, "invalid duration %q", *d)
		return none
	}
	return v
}
