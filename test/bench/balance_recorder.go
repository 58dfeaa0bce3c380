package main

import (
	"net"
	"slices"
	"sync"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	accesslogservice "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	metricsservice "github.com/envoyproxy/go-control-plane/envoy/service/metrics/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/fingerpost/fingerpost/xds/client"
)

// recording is what a real sidecar has sent to its agent.
type recording struct {
	node          *corev3.Node
	subscriptions []*discovery.DeltaDiscoveryRequest
	entries       []*accesslog.HTTPAccessLogEntry      // of successful calls to Get
	metrics       *metricsservice.StreamMetricsMessage // the latest
}

// recorder relays a sidecar's streams to its agent, and records them.
type recorder struct {
	agent *grpc.ClientConn

	// mu protects the recording.
	mu       sync.Mutex
	recorded recording
}

// startRecorder starts a recorder that listens on socket, until the setup stops.
func (u *setup) startRecorder(socket, agentSocket string) (*recorder, error) {
	agent, err := client.Dial(agentSocket)
	if err != nil {
		return nil, err
	}
	u.onStop(func() { _ = agent.Close() })
	listener, err := net.Listen("unix", socket)
	if err != nil {
		return nil, err
	}
	r := &recorder{agent: agent}
	server := grpc.NewServer(grpc.UnknownServiceHandler(r.relay))
	u.onStop(server.Stop)
	go func() { _ = server.Serve(listener) }() // returns on Stop
	return r, nil
}

func (r *recorder) recording() recording {
	r.mu.Lock()
	defer r.mu.Unlock()
	recorded := r.recorded
	recorded.subscriptions, recorded.entries = slices.Clone(recorded.subscriptions), slices.Clone(recorded.entries)
	return recorded
}

// relay copies messages in both directions. An Empty message keeps all fields as unknown fields.
func (r *recorder) relay(_ any, sidecar grpc.ServerStream) error {
	method, _ := grpc.MethodFromServerStream(sidecar)
	agent, err := r.agent.NewStream(sidecar.Context(), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method)
	if err != nil {
		return err
	}
	go func() {
		for {
			var m emptypb.Empty
			if agent.RecvMsg(&m) != nil || sidecar.SendMsg(&m) != nil {
				return
			}
		}
	}()
	for {
		var m emptypb.Empty
		if err := sidecar.RecvMsg(&m); err != nil {
			return err
		}
		if err := r.record(method, m.ProtoReflect().GetUnknown()); err != nil {
			return err
		}
		if err := agent.SendMsg(&m); err != nil {
			return err
		}
	}
}

func (r *recorder) record(method string, raw []byte) (err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch method {
	case discovery.AggregatedDiscoveryService_DeltaAggregatedResources_FullMethodName:
		request := &discovery.DeltaDiscoveryRequest{}
		err = proto.Unmarshal(raw, request)
		if request.Node != nil {
			r.recorded.node = request.Node
		}
		if request.ResponseNonce == "" {
			r.recorded.subscriptions = append(r.recorded.subscriptions, request)
		}
	case accesslogservice.AccessLogService_StreamAccessLogs_FullMethodName:
		var logs accesslogservice.StreamAccessLogsMessage
		err = proto.Unmarshal(raw, &logs)
		for _, entry := range logs.GetHttpLogs().GetLogEntry() {
			succeeded := entry.GetResponse().GetResponseTrailers()["grpc-status"] == "0"
			if succeeded && entry.GetRequest().GetPath() == getMethod {
				r.recorded.entries = append(r.recorded.entries, entry)
			}
		}
	case metricsservice.MetricsService_StreamMetrics_FullMethodName:
		r.recorded.metrics = &metricsservice.StreamMetricsMessage{}
		err = proto.Unmarshal(raw, r.recorded.metrics)
	}
	return err
}
