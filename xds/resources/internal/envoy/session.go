package envoy

import (
	"cmp"
	"fmt"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	sessionv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/stateful_session/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	cookiev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/http/stateful_session/cookie/v3"
	headerv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/http/stateful_session/header/v3"
	httpv3 "github.com/envoyproxy/go-control-plane/envoy/type/http/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/fingerpost/fingerpost/xds/resources/routetable"
)

// sessionFilter returns the stateful session filter, which is enabled per route.
func sessionFilter() *hcmv3.HttpFilter {
	f := httpFilter(SessionFilter, &sessionv3.StatefulSession{})
	f.Disabled = true
	return f
}

// sessionConfig returns the session filter configuration for an entry's rule. The cookie or header stores the address
// of the endpoint that served the first call. If that endpoint is removed, Envoy picks another.
func sessionConfig(e routetable.Entry) (*anypb.Any, error) {
	s := e.RouteRule().Session
	name := cmp.Or(s.Name, fmt.Sprintf("session-%s-%s-%d", e.Route.Namespace, e.Route.Name, e.Rule))
	cookie := &httpv3.Cookie{Name: name, Path: cmp.Or(s.Path, "/")}
	if s.TTL > 0 {
		cookie.Ttl = duration(s.TTL)
	}
	kind, state := "cookie", validated(&cookiev3.CookieBasedSessionState{Cookie: cookie})
	if s.Header {
		kind, state = "header", &headerv3.HeaderBasedSessionState{Name: name}
	}
	if err := state.ValidateAll(); err != nil {
		return nil, err
	}
	return pack(&sessionv3.StatefulSessionPerRoute{Override: &sessionv3.StatefulSessionPerRoute_StatefulSession{
		StatefulSession: &sessionv3.StatefulSession{SessionState: &corev3.TypedExtensionConfig{
			Name: "envoy.http.stateful_session." + kind, TypedConfig: pack(state),
		}},
	}}), nil
}

// validated is a message with generated validation.
type validated interface {
	proto.Message
	ValidateAll() error
}
