package envoy

import (
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/lua/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/structpb"
)

// closingFilter is an upstream filter that sends GOAWAY to the application. It runs the [closingCode] of the table for
// redirected calls; see cluster_script.go.
const closingFilter = "fingerpost.close"

// closingHeader passes a cluster's [closing] to the code, which cannot read the cluster. It never leaves the sidecar.
const closingHeader = "fingerpost-close"

// closing says when the calls of a cluster end the application's connection. closing.lua has the same values.
type closing string

const (
	// closeLast closes at the [closingAttempt], or if the route asks for it. The other values do so too.
	closeLast closing = ""
	// closeAlways closes with any call, as a server does when it shuts down.
	closeAlways closing = "always"
	// closeRetried closes at a call's second attempt, as a server that stops would have.
	closeRetried closing = "retried"
	// closeRefused closes unless a server has responded within the last second. A sidecar keeps such a cluster while the
	// agent is down, even if the Service has pods again. The cluster's name must follow this value.
	closeRefused closing = "refused "
)

// closingFilters returns the upstream filters of a cluster whose calls can end the application's connection.
func closingFilters(when closing) []*hcmv3.HttpFilter {
	if when == closeLast {
		return []*hcmv3.HttpFilter{httpFilter(closingFilter, &luav3.Lua{})}
	}
	return scriptFilters(string(when))
}

// closingConfig is the [scriptConfig] of the table for redirected calls.
func closingConfig() map[string]*anypb.Any {
	return scriptConfig([]luaVariable{{"KEY", closingFilter}, {"LAST", closingAttempt}}, closingCode)
}

// setClosing sets a route's metadata for [closingCode].
func setClosing(r *routev3.Route, key, value string) *routev3.Route {
	return setLuaMetadata(r, closingFilter, key, structpb.NewStringValue(value))
}
