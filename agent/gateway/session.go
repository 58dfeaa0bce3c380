package gateway

import (
	"net/http"
	"strings"

	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/manifest"
	"github.com/fingerpost/fingerpost/nodecache"
)

const sessionField = "sessionPersistence"

// session is a rule's sessionPersistence, with the fields of every version of the Gateway API.
type session struct {
	gatewayv1.SessionPersistence
	manifest.FormerSession
	IdleTimeout any `json:"idleTimeout"` // before Gateway API 1.6
}

// readSessions adds session persistence to the rules of a route that was decoded from data.
func readSessions(data []byte, r *nodecache.Route) error {
	var spec struct {
		Rules []struct {
			Session *session `json:"sessionPersistence"`
		} `json:"rules"`
	}
	err := decodeSpec(data, &spec)
	if err != nil {
		return err
	}
	for i := range min(len(spec.Rules), len(r.Rules)) {
		in := spec.Rules[i].Session
		if in == nil {
			continue
		}
		r.Rules[i].Session = in.convert(&r.Rules[i])
		if in.IdleTimeout != nil {
			ignore(&r.Rules[i], sessionField+".idleTimeout", "idle timeouts are not supported")
		}
	}
	return nil
}

// convert returns the session, or nil if it is unsupported. It records the ignored parts in the rule.
func (in *session) convert(rule *nodecache.RouteRule) *nodecache.RouteSession {
	s := &nodecache.RouteSession{TTL: duration(rule, sessionField+".absoluteTimeout", in.AbsoluteTimeout, 0)}
	switch t := ptr.Deref(in.Type, gatewayv1.CookieBasedSessionPersistence); t {
	case gatewayv1.CookieBasedSessionPersistence:
		if in.Header != nil {
			ignore(rule, sessionField+".header", "it requires type: Header")
		}
	case gatewayv1.HeaderBasedSessionPersistence:
		s.Header = true
		if in.Cookie != nil {
			ignore(rule, sessionField+".cookie", "it requires type: Cookie")
		}
	default:
		ignore(rule, sessionField, "unsupported type %q", t)
		return nil
	}

	var nameField string
	s.Name, nameField = in.name(s.Header)
	if s.Name != "" && !isToken(s.Name) {
		ignore(rule, sessionField, "invalid %s %q", nameField, s.Name)
		return nil
	}
	if in.SessionName != "" && in.SessionName != s.Name {
		ignore(rule, sessionField+".sessionName", "%s replaces it", nameField)
	}
	if s.Header && weightedBackends(rule) > 1 {
		ignore(rule, sessionField+" of the backends after the first", "a client echoes only one header; use type: Cookie")
	}

	lifetime, lifetimeField := in.lifetime()
	isPermanent := !s.Header && lifetime == gatewayv1.PermanentCookieLifetimeType
	switch {
	case isPermanent && s.TTL == 0:
		ignore(rule, sessionField+"."+lifetimeField, "a permanent cookie requires absoluteTimeout")
	case s.Header && s.TTL > 0:
		ignore(rule, sessionField+".absoluteTimeout", "a header cannot expire; use type: Cookie")
		s.TTL = 0
	case !isPermanent && s.TTL > 0:
		// Envoy expires only a cookie that also has Max-Age. The timeout matters more than ending with the browser.
		ignore(rule, sessionField+"."+lifetimeField+".lifetimeType: Session",
			"the cookie expires after absoluteTimeout, even if the browser closes earlier; use lifetimeType: Permanent")
	}
	if !s.Header && in.Cookie != nil {
		s.Path = cookiePath(rule, ptr.Deref(in.Cookie.Path, ""))
	}
	return s
}

// name returns the name of the cookie or header, and the field that it comes from.
func (in *session) name(isHeader bool) (name, field string) {
	switch {
	case isHeader && in.Header != nil && in.Header.Name != "":
		return string(in.Header.Name), "header.name"
	case !isHeader && in.Cookie != nil && ptr.Deref(in.Cookie.Name, "") != "":
		return string(*in.Cookie.Name), "cookie.name"
	}
	return in.SessionName, "sessionName"
}

// lifetime returns the cookie's lifetime type, and the field that contains it.
func (in *session) lifetime() (lifetime gatewayv1.CookieLifetimeType, field string) {
	if in.Cookie != nil && in.Cookie.LifetimeType != nil {
		return *in.Cookie.LifetimeType, "cookie"
	}
	if in.CookieConfig.LifetimeType == "" {
		return gatewayv1.SessionCookieLifetimeType, "cookie"
	}
	return in.CookieConfig.LifetimeType, "cookieConfig"
}

// cookiePath returns the value for [nodecache.RouteSession.Path].
func cookiePath(rule *nodecache.RouteRule, path string) string {
	if path == "" || path == "/" {
		return ""
	}
	cookie := http.Cookie{Name: "session", Path: path}
	if !strings.HasPrefix(path, "/") || cookie.Valid() != nil {
		ignore(rule, sessionField+".cookie.path", "invalid path %q", path)
		return ""
	}
	return path
}

// weightedBackends returns the number of the rule's backends that receive calls.
func weightedBackends(rule *nodecache.RouteRule) (n int) {
	for _, b := range rule.Backends {
		if b.Weight > 0 {
			n++
		}
	}
	return n
}
