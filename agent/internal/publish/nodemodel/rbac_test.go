//go:build integration

package nodemodel_test

import (
	"crypto/x509"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	httprbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
)

// This file evaluates the inbound route table as Envoy does. An RBAC matcher that it does not know fails the test.

type route struct {
	match *routev3.RouteMatch
	rules *rbacv3.RBAC // nil: nothing is enforced
}

func parseRoutes(table *routev3.RouteConfiguration) (routes []route, err error) {
	for _, r := range table.GetVirtualHosts()[0].GetRoutes() {
		var perRoute httprbacv3.RBACPerRoute
		if config := r.GetTypedPerFilterConfig()["envoy.filters.http.rbac"]; config != nil {
			if err := config.UnmarshalTo(&perRoute); err != nil {
				return nil, err
			}
		}
		routes = append(routes, route{r.GetMatch(), perRoute.GetRbac().GetRules()})
	}
	return routes, nil
}

// request is a call as the server's sidecar sees it.
type request struct {
	call
	t          *testing.T
	serverName string
	caller     *x509.Certificate
}

func (r *request) header(name string) string {
	verb, path := r.asHTTP()
	switch {
	case name == ":method" && r.isTunnel():
		return "CONNECT"
	case r.isTunnel():
		return ""
	case name == ":method":
		return verb
	case name == ":path":
		return path
	case name == "content-type" && r.service != "":
		return "application/grpc"
	}
	return ""
}

func (r *request) send(routes []route) outcome {
	i := slices.IndexFunc(routes, r.takes)
	if i < 0 {
		return noRoute
	}
	rules, matched := routes[i].rules, false
	for _, p := range rules.GetPolicies() {
		matched = matched ||
			slices.ContainsFunc(p.GetPrincipals(), r.isFrom) && slices.ContainsFunc(p.GetPermissions(), r.has)
	}
	if rules == nil || matched == (rules.GetAction() == rbacv3.RBAC_ALLOW) {
		return succeeded
	}
	return denied
}

func (r *request) takes(route route) bool {
	m := route.match
	return (m.GetConnectMatcher() != nil) == (r.header(":method") == "CONNECT") &&
		strings.HasPrefix(r.header(":path"), m.GetPrefix()) &&
		all(m.GetHeaders(), r.hasHeader) &&
		all(m.GetFilterState(), func(f *matcherv3.FilterStateMatcher) bool {
			return r.matches(f.GetStringMatch(), r.serverName)
		})
}

func (r *request) isFrom(p *rbacv3.Principal) bool {
	name := p.GetAuthenticated().GetPrincipalName()
	matches := func(text string) bool { return r.matches(name, text) }
	return len(r.caller.URIs) > 0 && matches(r.caller.URIs[0].String()) || slices.ContainsFunc(r.caller.DNSNames, matches)
}

func (r *request) has(p *rbacv3.Permission) bool {
	switch rule := p.GetRule().(type) {
	case *rbacv3.Permission_Any:
		return true
	case *rbacv3.Permission_AndRules:
		return all(rule.AndRules.GetRules(), r.has)
	case *rbacv3.Permission_OrRules:
		return slices.ContainsFunc(rule.OrRules.GetRules(), r.has)
	case *rbacv3.Permission_NotRule:
		return !r.has(rule.NotRule)
	case *rbacv3.Permission_Header:
		return r.hasHeader(rule.Header)
	case *rbacv3.Permission_RequestedServerName:
		return r.matches(rule.RequestedServerName, r.serverName)
	}
	r.t.Fatalf("the model cannot evaluate the permission %v", p)
	return false
}

func (r *request) hasHeader(h *routev3.HeaderMatcher) bool {
	if h.GetPresentMatch() {
		return r.header(h.GetName()) != ""
	}
	return r.matches(h.GetStringMatch(), r.header(h.GetName())) != h.GetInvertMatch()
}

var compiled sync.Map // regular expressions, by their text

func (r *request) matches(m *matcherv3.StringMatcher, text string) bool {
	switch pattern := m.GetMatchPattern().(type) {
	case *matcherv3.StringMatcher_Exact:
		return text == pattern.Exact
	case *matcherv3.StringMatcher_Prefix:
		return strings.HasPrefix(text, pattern.Prefix)
	case *matcherv3.StringMatcher_SafeRegex:
		source := pattern.SafeRegex.GetRegex()
		re, ok := compiled.Load(source)
		if !ok {
			re = regexp.MustCompile("^(?:" + source + ")$")
			compiled.Store(source, re)
		}
		return re.(*regexp.Regexp).MatchString(text)
	}
	r.t.Fatalf("the model cannot evaluate the matcher %v", m)
	return false
}

func all[T any](list []T, f func(T) bool) bool {
	return !slices.ContainsFunc(list, func(item T) bool { return !f(item) })
}
