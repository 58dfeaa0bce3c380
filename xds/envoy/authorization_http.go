package envoy

import (
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/internal/authz"
)

// httpPermission matches the requests of an HTTP rule on the exact path that the server receives.
func httpPermission(r *authz.Requests) *rbacv3.Permission {
	var paths []*rbacv3.Permission
	for _, pattern := range r.Paths {
		if prefix, ok := authz.PathPrefix(pattern); ok {
			paths = append(paths, headerPermission(":path", textBegins(prefix)))
			continue
		}
		paths = append(paths, headerPermission(":path", textIs(pattern)), headerPermission(":path", textBegins(pattern+"?")))
	}
	conditions := []*rbacv3.Permission{requireAny(paths...)}
	if !r.AllowsAllMethods() {
		var methods []*rbacv3.Permission
		for _, method := range r.Methods {
			methods = append(methods, headerPermission(":method", textIs(method)))
		}
		conditions = append(conditions, requireAny(methods...))
	}
	return requireAll(conditions...)
}

// unambiguousRequest matches the requests whose method and path all servers read in the same way.
func unambiguousRequest() *rbacv3.Permission {
	var ambiguous []*rbacv3.Permission
	for _, expression := range authz.AmbiguousPaths {
		ambiguous = append(ambiguous, headerPermission(":path", textMatches(expression)))
	}
	for _, name := range authz.OverrideHeaders {
		present := &routev3.HeaderMatcher{Name: name, HeaderMatchSpecifier: &routev3.HeaderMatcher_PresentMatch{PresentMatch: true}}
		ambiguous = append(ambiguous, &rbacv3.Permission{Rule: &rbacv3.Permission_Header{Header: present}})
	}
	return requireAll(
		headerPermission(":path", textMatches(authz.PlainPath)),
		&rbacv3.Permission{Rule: &rbacv3.Permission_NotRule{NotRule: requireAny(ambiguous...)}},
	)
}
