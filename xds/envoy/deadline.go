package envoy

import (
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
)

// CELFormatter is the name of the Envoy extension that [TableWithoutModule] requires.
const CELFormatter = "envoy.formatter.cel"

// callersDeadline limits a call only by the deadline in its grpc-timeout header. It is for proxyless clients.
//
// The routes of sidecars have no timer, and leave it to the caller to end its call. Envoy's timer often fires before
// the caller's, and after the response headers Envoy can only reset a stream, which the caller reports as INTERNAL.
func callersDeadline() *routev3.RouteAction_MaxStreamDuration {
	return &routev3.RouteAction_MaxStreamDuration{
		MaxStreamDuration:    duration(0),
		GrpcTimeoutHeaderMax: duration(0),
	}
}

// elapsedHeader passes the age of a call, in whole milliseconds, to [deadlineStatus]: CEL has no clock. Envoy
// removes this hop-by-hop header from every response after it has applied the route table. It keeps keep-alive.
const elapsedHeader = "proxy-connection"

// deadlineStatus formats as the code of DEADLINE_EXCEEDED if the upstream failed after the call's grpc-timeout expired.
// Otherwise it is empty, also if grpc-timeout is missing or invalid, and Envoy adds no header. The age is rounded up.
const deadlineStatus = `%CEL(response.code_details.startsWith('upstream_reset_before_response_started')` +
	` && double(response.headers['` + elapsedHeader + `']) + 1.0` +
	` >= double(re.extract(request.headers['grpc-timeout'], '^[0-9]+', r'\0'))` +
	` * {'H': 3.6e6, 'M': 6e4, 'S': 1e3, 'm': 1.0, 'u': 1e-3, 'n': 1e-6}` +
	`[re.extract(request.headers['grpc-timeout'], '.$', r'\0')]` +
	` ? '4' : '')%`

// TableWithoutModule modifies a route table for a sidecar that lacks the module, so that it too reports an upstream reset
// after the call's deadline as DEADLINE_EXCEEDED, as a gRPC client does on a direct connection.
//
// A gRPC server resets a stream when its deadline expires, and Envoy reports every reset as UNAVAILABLE, which clients
// retry. That reply can reach the caller before the caller's own timer fires.
//
// Envoy applies the headers of a virtual host before those of the table, also to its own replies, and keeps a
// grpc-status that is already set.
func TableWithoutModule(table *routev3.RouteConfiguration) {
	for _, host := range table.GetVirtualHosts() {
		host.ResponseHeadersToAdd = append(host.ResponseHeadersToAdd, &corev3.HeaderValueOption{
			Header:       &corev3.HeaderValue{Key: elapsedHeader, Value: "%DURATION%"},
			AppendAction: corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD,
		})
	}
	if name := table.GetName(); name == Egress || name == Inbound { // the other listeners have addDeadlineStatus
		table.ResponseHeadersToAdd = append(table.ResponseHeadersToAdd, deadlineStatusHeader())
	}
}

// addDeadlineStatus makes a listener add the status for [TableWithoutModule]. Unlike a table, it evaluates the expression
// only for Envoy's own replies.
func addDeadlineStatus(m *hcmv3.HttpConnectionManager) {
	m.LocalReplyConfig = &hcmv3.LocalReplyConfig{Mappers: append(m.GetLocalReplyConfig().GetMappers(), &hcmv3.ResponseMapper{
		Filter:       hasFlag(),
		HeadersToAdd: []*corev3.HeaderValueOption{deadlineStatusHeader()},
	})}
}

func deadlineStatusHeader() *corev3.HeaderValueOption {
	return &corev3.HeaderValueOption{
		Header:       &corev3.HeaderValue{Key: "grpc-status", Value: deadlineStatus},
		AppendAction: corev3.HeaderValueOption_ADD_IF_ABSENT,
	}
}
