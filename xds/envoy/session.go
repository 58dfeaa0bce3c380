package envoy

import (
	"cmp"
	"fmt"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	sessionv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/stateful_session/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	cookiev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/http/stateful_session/cookie/v3"
	headerv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/http/stateful_session/header/v3"
	httpv3 "github.com/envoyproxy/go-control-plane/envoy/type/http/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
)

// sessionFilter returns the stateful session filter, which is enabled per route.
func sessionFilter() *hcmv3.HttpFilter {
	f := httpFilter(SessionFilter, &sessionv3.StatefulSession{})
	f.Disabled = true
	return f
}

// applySession adds the session persistence of an entry's rule to the route that forwards to the shares.
//
// Weights select the backend of each call, and the session then selects the pod (GEP-1619). With one cookie, a call to a
// canary would overwrite the stable backend's pod, so each backend after the first has its own.
func applySession(r *routev3.Route, e routetable.Entry, shares []Share) (err error) {
	s := e.RouteRule().Session
	name := cmp.Or(s.Name, fmt.Sprintf("session-%s-%s-%d", e.Route.Namespace, e.Route.Name, e.Rule))
	if r.TypedPerFilterConfig, err = sessionConfig(s, name); err != nil {
		return err
	}
	for i, cluster := range r.GetRoute().GetWeightedClusters().GetClusters() {
		backend := shares[i].Backend
		if backend == shares[0].Backend || !shares[i].HasBackend() {
			continue
		}
		own := fmt.Sprintf("%s-%s-%s-%d", name, backend.Service.Namespace, backend.Service.Name, backend.Port)
		if cluster.TypedPerFilterConfig, err = sessionConfig(s, own); err != nil {
			return err
		}
	}
	return nil
}

// sessionConfig returns the filter configurations for a cookie or header, which stores the address of the endpoint that
// served the first call. If that endpoint is removed, Envoy picks another.
func sessionConfig(s *nodecache.RouteSession, name string) (map[string]*anypb.Any, error) {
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
	config := pack(&sessionv3.StatefulSessionPerRoute{Override: &sessionv3.StatefulSessionPerRoute_StatefulSession{
		StatefulSession: &sessionv3.StatefulSession{SessionState: &corev3.TypedExtensionConfig{
			Name: "envoy.http.stateful_session." + kind, TypedConfig: pack(state),
		}},
	}})
	return map[string]*anypb.Any{SessionFilter: config}, nil
}

// validated is a message with generated validation.
type validated interface {
	proto.Message
	ValidateAll() error
}
