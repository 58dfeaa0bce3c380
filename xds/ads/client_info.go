package ads

import (
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
)

// ClientInfo is what the server knows of a client when its stream begins.
type ClientInfo struct {
	// Node is never nil. Its id is the pod of an authenticated client, else what the
	// client sent.
	Node   *corev3.Node
	Delta  bool
	Proved bool // the client is authenticated
	// Token is the bearer token of the stream, which the server has not checked; empty: none.
	Token string
	// Network is as in [Caller].
	Network uint64
}
