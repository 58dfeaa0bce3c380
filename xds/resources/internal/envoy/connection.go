package envoy

import (
	"cmp"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	mutationv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	upstreamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"

	"github.com/fingerpost/fingerpost/nodecache"
)

// http2Options returns a cluster's HTTP/2 options. By default, keepalive pings are sent every 6 minutes and idle
// connections are closed after 5. Envoy also pings idle connections, and a default gRPC server responds with GOAWAY to
// pings less than 5 minutes apart (gRFC A8). Envoy's jitter only lengthens the interval.
func http2Options(p *nodecache.Policy) *upstreamv3.HttpProtocolOptions {
	keepalive := &corev3.KeepaliveSettings{Interval: duration(6 * time.Minute), Timeout: duration(20 * time.Second)}
	if p.Keepalive > 0 {
		// An unresponsive connection is closed after at most twice the interval, plus Envoy's jitter.
		keepalive = &corev3.KeepaliveSettings{Interval: duration(p.Keepalive), Timeout: duration(min(p.Keepalive, 20*time.Second))}
	}
	o := &upstreamv3.HttpProtocolOptions{
		CommonHttpProtocolOptions: &corev3.HttpProtocolOptions{
			IdleTimeout:          duration(5 * time.Minute),
			MaxHeadersCount:      number(maxHeaders),
			MaxResponseHeadersKb: number(maxHeadersKb),
		},
		UpstreamProtocolOptions: explicitHTTP2(separateStreams(&corev3.Http2ProtocolOptions{ConnectionKeepalive: keepalive})),
	}
	if p.SetsRetries() {
		o.RetryPolicy = defaultRetryPolicy()
		if p.RetryOn != "" {
			// A server may already have processed these calls. Another endpoint may succeed, but the failure does not
			// indicate that the priority is unreachable.
			o.RetryPolicy.RetryOn, o.RetryPolicy.NumRetries, o.RetryPolicy.RetryPriority = p.RetryOn, number(2), nil
		}
		if p.Retries > 0 || p.NoRetries {
			o.RetryPolicy.NumRetries = number(p.Retries)
		}
	}
	if p.WaitForReady > 0 {
		// A retry can hit the placeholder if the last endpoint was just removed. Calls that waited at the placeholder
		// still carry its node header, which must be stripped.
		if o.RetryPolicy == nil {
			o.RetryPolicy = defaultRetryPolicy()
			o.RetryPolicy.NumRetries = number(placeholderRetries + uint32(min(p.WaitForReady, maxStoppedTime)/meanBackOff))
		}
		honorRetryHeader(o.RetryPolicy)
		o.HttpFilters = upstreamFilters(&mutationv3.HeaderMutation{Action: &mutationv3.HeaderMutation_Remove{Remove: NodeHeader}})
	}
	return o
}

// withCallersProtocol modifies HTTP/2 options to preserve the caller's HTTP version.
func withCallersProtocol(options *upstreamv3.HttpProtocolOptions) *upstreamv3.HttpProtocolOptions {
	options.UpstreamProtocolOptions = &upstreamv3.HttpProtocolOptions_UseDownstreamProtocolConfig{
		UseDownstreamProtocolConfig: &upstreamv3.HttpProtocolOptions_UseDownstreamHttpConfig{
			HttpProtocolOptions:  http1Options(),
			Http2ProtocolOptions: options.GetExplicitHttpConfig().GetHttp2ProtocolOptions(),
		},
	}
	return options
}

func explicitHTTP2(o *corev3.Http2ProtocolOptions) *upstreamv3.HttpProtocolOptions_ExplicitHttpConfig_ {
	return &upstreamv3.HttpProtocolOptions_ExplicitHttpConfig_{
		ExplicitHttpConfig: &upstreamv3.HttpProtocolOptions_ExplicitHttpConfig{
			ProtocolConfig: &upstreamv3.HttpProtocolOptions_ExplicitHttpConfig_Http2ProtocolOptions{Http2ProtocolOptions: o},
		},
	}
}

// outlierDetection ejects an endpoint after consecutive connection failures. It never ejects an endpoint that responds,
// or more than half of the endpoints. gRPC clients support only two enforcement percentages, both zero here, so they
// eject nothing.
func outlierDetection(p *nodecache.Policy) *clusterv3.OutlierDetection {
	failures, enforced := cmp.Or(p.OutlierFailures, 5), uint32(100)
	switch {
	case p.NoOutliers:
		failures, enforced = 5, 0
	case p.OutlierFailures == 0 && p.Keepalive > 0:
		// The kernel still accepts connections for a stopped process, and each one would reset the failure count.
		failures = 1
	}
	return &clusterv3.OutlierDetection{
		SplitExternalLocalOriginErrors:         true,
		ConsecutiveLocalOriginFailure:          number(failures),
		EnforcingConsecutiveLocalOriginFailure: number(enforced),
		EnforcingLocalOriginSuccessRate:        number(0),
		EnforcingConsecutive_5Xx:               number(0),
		EnforcingConsecutiveGatewayFailure:     number(0),
		EnforcingSuccessRate:                   number(0),
		EnforcingFailurePercentage:             number(0),
		EnforcingFailurePercentageLocalOrigin:  number(0),
		Interval:                               duration(5 * time.Second),
		BaseEjectionTime:                       duration(10 * time.Second),
		MaxEjectionTime:                        duration(time.Minute),
		MaxEjectionPercent:                     number(50),
		AlwaysEjectOneHost:                     no(),
	}
}
