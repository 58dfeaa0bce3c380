package envoy

import (
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	tracev3 "github.com/envoyproxy/go-control-plane/envoy/config/trace/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	uuidv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/request_id/uuid/v3"
	detectorsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/tracers/opentelemetry/resource_detectors/v3"
	samplersv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/tracers/opentelemetry/samplers/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"

	"github.com/fingerpost/fingerpost/nodecache"
)

// million is the denominator of the sampling rate.
const million = 1_000_000

// Tracing is the trace collector that sidecars send spans to. A nil *Tracing disables tracing.
type Tracing struct {
	host string
	port uint16
	rate uint32 // calls per million that start a trace
}

// ParseTracing parses otlp:HOST:PORT, and a rate for [ParseSampleRate]. It returns nil for an empty address.
func ParseTracing(text, sampleRate string) (*Tracing, error) {
	if text == "" {
		return nil, nil
	}
	hostport, ok := strings.CutPrefix(text, "otlp:")
	host, portText, err := net.SplitHostPort(hostport)
	port, portErr := strconv.ParseUint(portText, 10, 16)
	if !ok || err != nil || portErr != nil || host == "" || port == 0 {
		return nil, fmt.Errorf("invalid tracing %q: must be otlp:HOST:PORT", text)
	}
	rate, err := ParseSampleRate(sampleRate)
	if err != nil {
		return nil, fmt.Errorf("invalid tracing sample rate %q: %w", sampleRate, err)
	}
	return &Tracing{host: host, port: uint16(port), rate: rate}, nil
}

// ParseSampleRate converts a fraction such as 0.01 or a percentage such as 1% to parts per million. Empty means 100%.
func ParseSampleRate(text string) (uint32, error) {
	if text == "" {
		return million, nil
	}
	number, isPercent := strings.CutSuffix(text, "%")
	rate, err := strconv.ParseFloat(strings.TrimSpace(number), 64)
	if isPercent {
		rate /= 100
	}
	parts := math.Round(rate * million)
	switch {
	case err != nil || math.IsNaN(rate) || rate < 0 || rate > 1:
		return 0, errors.New("must be a fraction between 0 and 1, such as 0.01, or a percentage, such as 1%")
	case rate > 0 && parts == 0:
		return 0, errors.New("must be 0, or at least 0.000001")
	}
	return uint32(parts), nil
}

// Rate returns how many calls per million start a trace.
func (t *Tracing) Rate() uint32 { return t.rate }

// addTo enables tracing in a connection manager.
func (t *Tracing) addTo(m *hcmv3.HttpConnectionManager) {
	if t == nil {
		return
	}
	config := &tracev3.OpenTelemetryConfig{
		ServiceName: "fingerpost-egress",
		Sampler:     t.sampler(),
		GrpcService: &corev3.GrpcService{
			Timeout: duration(time.Second),
			TargetSpecifier: &corev3.GrpcService_EnvoyGrpc_{EnvoyGrpc: &corev3.GrpcService_EnvoyGrpc{
				ClusterName: TracingCluster,
			}},
		},
	}
	m.Tracing = &hcmv3.HttpConnectionManager_Tracing{
		// Otherwise Envoy rewrites traceparent, and adds one to calls without a trace. Servers would follow its decision
		// not to sample them.
		NoContextPropagation: true,
		Provider: &tracev3.Tracing_Http{
			Name:       "envoy.tracers.opentelemetry",
			ConfigType: &tracev3.Tracing_Http_TypedConfig{TypedConfig: pack(config)},
		},
	}
	// By default, Envoy samples by the request ID and stores its decision there.
	m.RequestIdExtension = &hcmv3.RequestIDExtension{TypedConfig: pack(&uuidv3.UuidRequestIdConfig{
		PackTraceReason:              no(),
		UseRequestIdForTraceSampling: no(),
	})}
}

// sampler follows the application's decision, and applies the rate to calls without a trace.
func (t *Tracing) sampler() *corev3.TypedExtensionConfig {
	const prefix = "envoy.tracers.opentelemetry.samplers."
	return &corev3.TypedExtensionConfig{
		Name: prefix + "parent_based",
		TypedConfig: pack(&samplersv3.ParentBasedSamplerConfig{WrappedSampler: &corev3.TypedExtensionConfig{
			Name: prefix + "trace_id_ratio_based",
			TypedConfig: pack(&samplersv3.TraceIdRatioBasedSamplerConfig{
				SamplingPercentage: &typev3.FractionalPercent{Numerator: t.rate, Denominator: typev3.FractionalPercent_MILLION},
			}),
		}}),
	}
}

// NameSpans sets the OpenTelemetry resource of the spans that a listener creates.
func NameSpans(l *listenerv3.Listener, service, namespace, pod string) error {
	for _, chain := range l.GetFilterChains() {
		for _, f := range chain.GetFilters() {
			if f.GetName() != ConnectionManager {
				continue
			}
			m, config := &hcmv3.HttpConnectionManager{}, &tracev3.OpenTelemetryConfig{}
			if err := f.GetTypedConfig().UnmarshalTo(m); err != nil {
				return err
			}
			provider := m.GetTracing().GetProvider()
			if provider == nil {
				continue
			}
			if err := provider.GetTypedConfig().UnmarshalTo(config); err != nil {
				return err
			}
			config.ServiceName = strings.ToValidUTF8(service, "?") // the API server does not validate the names of owners
			config.ResourceDetectors = []*corev3.TypedExtensionConfig{{
				Name: "envoy.tracers.opentelemetry.resource_detectors.static_config",
				TypedConfig: pack(&detectorsv3.StaticConfigResourceDetectorConfig{
					Attributes: map[string]string{"k8s.namespace.name": namespace, "k8s.pod.name": pod},
				}),
			}}
			provider.ConfigType = &tracev3.Tracing_Http_TypedConfig{TypedConfig: pack(config)}
			f.ConfigType = &listenerv3.Filter_TypedConfig{TypedConfig: pack(m)}
		}
	}
	return nil
}

// Cluster returns the cluster of the trace collector.
func (t *Tracing) Cluster() *clusterv3.Cluster {
	discovery := clusterv3.Cluster_STRICT_DNS
	if _, err := netip.ParseAddr(t.host); err == nil {
		discovery = clusterv3.Cluster_STATIC
	}
	c := newCluster(TracingCluster, time.Second, http2Options(&nodecache.Policy{}))
	c.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: discovery}
	c.WaitForWarmOnInit = no() // an unresolvable collector name must not delay calls
	c.DnsLookupFamily = clusterv3.Cluster_ALL
	c.LoadAssignment = staticAssignment(TracingCluster, tcpAddress(t.host, t.port))
	return c
}
