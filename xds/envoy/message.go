// Package envoy builds xDS resources for Envoy and gRPC clients. Its functions are pure: equal arguments produce
// identical bytes in every process.
//
//	cluster.go   renders the plan of a cluster, with apicluster.go and assignment.go
//	listener.go  sidecar listeners and API listeners
//	table.go     renders a model.Table, with route.go for the sidecar's port and redirect_table.go for redirected calls
//	entry.go     Gateway API routes, with match.go and filter.go
//	tls.go       mTLS changes to clusters and routes; inbound.go has the server side
//	names.go     listener names and fixed cluster names
package envoy

import (
	"fmt"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// pack is anypb.New with a deterministic encoding.
func pack(m proto.Message) *anypb.Any {
	value, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		// Marshal fails only on invalid UTF-8 or a missing required field, and no external input reaches a packed
		// message.
		panic(fmt.Sprintf("failed to encode %T: %v", m, err))
	}
	return &anypb.Any{TypeUrl: "type.googleapis.com/" + string(m.ProtoReflect().Descriptor().FullName()), Value: value}
}

// longestDuration is about 270 years. Envoy rejects the longest values of a [time.Duration].
const longestDuration = 100_000 * 24 * time.Hour

func duration(d time.Duration) *durationpb.Duration { return durationpb.New(min(d, longestDuration)) }

func number(n uint32) *wrapperspb.UInt32Value { return wrapperspb.UInt32(n) }

func no() *wrapperspb.BoolValue { return wrapperspb.Bool(false) }

// overADS returns a config source that uses the client's ADS stream. After initialFetch, a cluster or listener
// continues without the resource. Zero waits forever.
func overADS(initialFetch time.Duration) *corev3.ConfigSource {
	return &corev3.ConfigSource{
		ResourceApiVersion:    corev3.ApiVersion_V3,
		InitialFetchTimeout:   duration(initialFetch),
		ConfigSourceSpecifier: &corev3.ConfigSource_Ads{Ads: &corev3.AggregatedConfigSource{}},
	}
}

func tcpAddress(host string, port uint16) *corev3.Address {
	return &corev3.Address{Address: &corev3.Address_SocketAddress{SocketAddress: &corev3.SocketAddress{
		Address:       host,
		PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: uint32(port)},
	}}}
}
