package authz

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// HTTPRule allows HTTP requests from any of its sources, on any of its ports.
//
// These rules have their own list. As a field of [Rule], the restriction would vanish if it had no value, or if an
// earlier CRD pruned it, and the rule would then open the whole port.
type HTTPRule struct {
	Name    string   `json:"name"`
	Sources []Source `json:"sources"`
	Ports   []int32  `json:"ports"` // of the pod
	Requests
}

// Requests selects the requests that have one of the methods and one of the paths.
type Requests struct {
	// Methods are HTTP methods, or [Any].
	Methods []string `json:"methods"`
	// Paths match exactly, without the query. A path that ends with /* matches all paths that begin like it.
	Paths []string `json:"paths"`
}

// httpRulePrefix distinguishes the name of an [HTTPRule] from that of a [Rule].
const httpRulePrefix = "http:"

// PlainPath is the regular expression that a request's whole path and query must match for an [HTTPRule] to allow it.
// It excludes backslashes, path parameters, fragments, raw non-ASCII bytes and malformed escapes.
const PlainPath = `/(?:[-\w.~!$&'()*+,=:@/]|%[0-9a-fA-F]{2})*(?:\?.*)?`

// AmbiguousPaths are the regular expressions that the whole path and query must not match. Servers disagree on how to
// decode and normalize such a path, so it can name a resource outside of the prefix that it begins with. There are
// several, because Envoy limits the size of each.
var AmbiguousPaths = []string{
	// An empty segment.
	`[^?]*//.*`,
	// A segment of only dots and spaces, which some servers trim.
	`[^?]*/(?:[.+]|%20)+(?:[/?].*)?`,
	// An escaped control character, or one of # % . / ; ? \
	`(?i)[^?]*%(?:[01]|2[35ef]|3[bf]|5c|7f).*`,
	// An overlong UTF-8 sequence.
	`(?i)[^?]*%(?:c[01]|e0%[89]|f0%8|f[5-9a-f]).*`,
	// A character that Unicode normalization turns into a dot, a slash or a backslash, or one of its neighbors.
	`(?i)[^?]*%(?:e2%80%a[4-6]|ef%b[89c]).*`,
}

// OverrideHeaders are the request headers with which some frameworks replace the method or the path. An [HTTPRule] allows
// no request that has one.
var OverrideHeaders = []string{
	"x-http-method",
	"x-http-method-override",
	"x-method-override",
	"x-original-url",
	"x-rewrite-url",
}

var (
	plainPath        = regexp.MustCompile(`^(?:` + PlainPath + `)$`)
	ambiguousPath    = regexp.MustCompile(`^(?:(?:` + strings.Join(AmbiguousPaths, `)|(?:`) + `))$`)
	httpMethodSyntax = regexp.MustCompile(`^[A-Z]+(-[A-Z]+)*$`)
)

func isUnambiguous(path string) bool {
	return plainPath.MatchString(path) && !ambiguousPath.MatchString(path)
}

// PathPrefix returns the beginning of the paths that a pattern of [Requests.Paths] matches, including the last slash. It
// returns false if the pattern is an exact path.
func PathPrefix(pattern string) (prefix string, ok bool) { return strings.CutSuffix(pattern, Any) }

// AllowsAllMethods reports whether Methods has the wildcard.
func (r *Requests) AllowsAllMethods() bool { return slices.Contains(r.Methods, Any) }

func (r *Requests) match(c Call) bool {
	if c.HasOverride || !isUnambiguous(c.Path) || !r.AllowsAllMethods() && !slices.Contains(r.Methods, c.Method) {
		return false
	}
	path, _, _ := strings.Cut(c.Path, "?")
	return slices.ContainsFunc(r.Paths, func(pattern string) bool {
		if prefix, ok := PathPrefix(pattern); ok {
			return strings.HasPrefix(path, prefix)
		}
		return path == pattern
	})
}

// check validates the rule, and defaults the namespace of its sources.
func (r *HTTPRule) check(namespace string) error {
	if err := completeSources(r.Sources, namespace); err != nil {
		return err
	}
	if len(r.Ports) == 0 || len(r.Methods) == 0 || len(r.Paths) == 0 {
		return errors.New("ports, methods and paths are required")
	}
	for _, method := range r.Methods {
		if method != Any && !httpMethodSyntax.MatchString(method) {
			return fmt.Errorf("invalid HTTP method %q: must be in upper case, or %q", method, Any)
		}
	}
	for _, pattern := range r.Paths {
		path := pattern
		if strings.HasSuffix(pattern, "/"+Any) {
			path, _ = PathPrefix(pattern)
		}
		if strings.ContainsAny(path, "*?%") || !isUnambiguous(path) {
			return fmt.Errorf("invalid path %q: must be a normalized path without a query or escapes, which may end with /*", pattern)
		}
	}
	return checkPorts(r.Ports)
}

// HTTPPorts returns the ports of the HTTP rules of all policies, in any mode, sorted.
func (r Rules) HTTPPorts() (ports []uint16) {
	for _, p := range r {
		for _, rule := range p.Spec.HTTPRules {
			for _, port := range rule.Ports {
				ports = append(ports, uint16(port))
			}
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

// MayAllowRequests reports whether an HTTP rule, in any mode, allows the caller some requests on a port.
func (r Rules) MayAllowRequests(c Call) bool {
	return slices.ContainsFunc(r, func(p *Policy) bool {
		return slices.ContainsFunc(p.Spec.HTTPRules, func(rule HTTPRule) bool {
			return slices.Contains(rule.Ports, int32(c.Port)) && slices.ContainsFunc(rule.Sources, c.isFrom)
		})
	})
}
