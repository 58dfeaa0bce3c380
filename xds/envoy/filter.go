package envoy

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
)

// headerChanges returns the headers that a filter sets, adds and removes.
func headerChanges(f *nodecache.RouteFilter) (add []*corev3.HeaderValueOption, remove []string, err error) {
	appendHeaders := func(hs []nodecache.Header, action corev3.HeaderValueOption_HeaderAppendAction) {
		for _, h := range hs {
			err = errors.Join(err, checkHeader(h.Name), checkHeaderValue(h))
			add = append(add, &corev3.HeaderValueOption{
				// Escape Envoy's command operators.
				Header:       &corev3.HeaderValue{Key: h.Name, Value: strings.ReplaceAll(h.Value, "%", "%%")},
				AppendAction: action,
			})
		}
	}
	appendHeaders(f.Set, corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD)
	appendHeaders(f.Add, corev3.HeaderValueOption_APPEND_IF_EXISTS_OR_ADD)
	for _, name := range f.Remove {
		err = errors.Join(err, checkHeader(name))
	}
	return add, f.Remove, err
}

// checkHeader returns an error for pseudo-headers and Host, which Envoy does not allow modifying.
func checkHeader(name string) error {
	if name == "" || name[0] == ':' || strings.EqualFold(name, "host") {
		return fmt.Errorf("header %q cannot be modified", name)
	}
	return nil
}

// legacyOperator matches the command operators that Envoy rewrites in a header value before it reads the escapes. The
// result can be invalid, or contain other operators.
var legacyOperator = regexp.MustCompile(`%(?:UPSTREAM_METADATA|DYNAMIC_METADATA|PER_REQUEST_STATE)\(`)

// checkHeaderValue returns an error if Envoy would not send a value as it is.
func checkHeaderValue(h nodecache.Header) error {
	if operator := legacyOperator.FindString(h.Value); operator != "" {
		return fmt.Errorf("the value of header %q cannot contain %q, which Envoy would interpret", h.Name, operator)
	}
	return nil
}

// applyBackendFilters applies the filters of one backend.
func applyBackendFilters(w *routev3.WeightedCluster_ClusterWeight, filters []nodecache.RouteFilter) error {
	for i := range filters {
		f := &filters[i]
		add, remove, err := headerChanges(f)
		if err != nil {
			return err
		}
		switch f.Type {
		case nodecache.FilterRequestHeaders:
			w.RequestHeadersToAdd, w.RequestHeadersToRemove = add, remove
		case nodecache.FilterResponseHeaders:
			w.ResponseHeadersToAdd, w.ResponseHeadersToRemove = add, remove
		default:
			return errors.New("backend filters can only modify headers")
		}
	}
	return nil
}

var redirectCodes = map[int]routev3.RedirectAction_RedirectResponseCode{
	0:   routev3.RedirectAction_FOUND,
	301: routev3.RedirectAction_MOVED_PERMANENTLY,
	302: routev3.RedirectAction_FOUND,
	303: routev3.RedirectAction_SEE_OTHER,
	307: routev3.RedirectAction_TEMPORARY_REDIRECT,
	308: routev3.RedirectAction_PERMANENT_REDIRECT,
}

var wellKnownPorts = map[string]uint16{"http": 80, "https": 443}

// redirect returns the routes of a rule with a redirect filter.
func redirect(r *routev3.Route, m *nodecache.RouteMatch, f *nodecache.RouteFilter) ([]*routev3.Route, error) {
	code, ok := redirectCodes[f.Status]
	if !ok {
		return nil, fmt.Errorf("unsupported redirect status code %d", f.Status)
	}
	port := f.Port
	switch known := wellKnownPorts[f.Scheme]; {
	case port == 0 && f.Hostname == "":
		port = known // otherwise Envoy would combine the new scheme with the request's port
	case port == known && f.Hostname != "":
		port = 0
	}
	return replacePrefix(r, m, f, func(r *routev3.Route, prefix string) {
		a := &routev3.RedirectAction{HostRedirect: f.Hostname, PortRedirect: uint32(port), ResponseCode: code}
		if f.Scheme != "" {
			a.SchemeRewriteSpecifier = &routev3.RedirectAction_SchemeRedirect{SchemeRedirect: f.Scheme}
		}
		switch {
		case f.PathOp == nodecache.PathFull:
			a.PathRewriteSpecifier = &routev3.RedirectAction_PathRedirect{PathRedirect: f.ReplacePath}
		case prefix != "":
			a.PathRewriteSpecifier = &routev3.RedirectAction_PrefixRewrite{PrefixRewrite: prefix}
		}
		r.Action = &routev3.Route_Redirect{Redirect: a}
	})
}

// rewritePath returns the routes of a rule with a rewrite filter.
func rewritePath(r *routev3.Route, m *nodecache.RouteMatch, f *nodecache.RouteFilter) ([]*routev3.Route, error) {
	a := r.GetRoute()
	if f.Hostname != "" {
		a.HostRewriteSpecifier = &routev3.RouteAction_HostRewriteLiteral{HostRewriteLiteral: f.Hostname}
	}
	if f.PathOp == nodecache.PathFull {
		a.RegexRewrite = &matcherv3.RegexMatchAndSubstitute{
			Pattern: regex("^/.*$"),
			// Escape backslashes, which would introduce a capture group reference.
			Substitution: strings.ReplaceAll(f.ReplacePath, `\`, `\\`),
		}
	}
	return replacePrefix(r, m, f, func(r *routev3.Route, prefix string) { r.GetRoute().PrefixRewrite = prefix })
}

// replacePrefix returns the routes for a filter that may replace the path prefix. set applies the new prefix, where ""
// means no change. Envoy replaces characters rather than path segments, so if either prefix is the root, slashes need
// adjusting and two routes may be required: replacing /a with / must turn /a/b into /b, not //b.
func replacePrefix(r *routev3.Route, m *nodecache.RouteMatch, f *nodecache.RouteFilter, set func(r *routev3.Route, prefix string)) ([]*routev3.Route, error) {
	if f.PathOp != nodecache.PathPrefix {
		set(r, "")
		return []*routev3.Route{r}, nil
	}
	if m.PathType != nodecache.MatchPrefix || m.Path == "" {
		return nil, errors.New("ReplacePrefixMatch requires a PathPrefix match")
	}
	from, to := routetable.Prefix(m.Path), routetable.Prefix(f.ReplacePath)
	switch {
	case from == "" && to == "":
		set(r, "")
	case from == "":
		set(r, to+"/")
	case to != "":
		set(r, to)
	default:
		below := proto.CloneOf(r)
		setPath(r.Match, from, nodecache.MatchExact)
		set(r, "/")
		below.Match.PathSpecifier = &routev3.RouteMatch_Prefix{Prefix: from + "/"}
		set(below, "/")
		return []*routev3.Route{r, below}, nil
	}
	return []*routev3.Route{r}, nil
}
