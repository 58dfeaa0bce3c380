package envoy

import (
	"cmp"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	upstreamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
)

const idleTimeout = 5 * time.Minute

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
			IdleTimeout:          duration(idleTimeout),
			MaxHeadersCount:      number(maxHeaders),
			MaxResponseHeadersKb: number(maxHeadersKb),
		},
		UpstreamProtocolOptions: explicitHTTP2(separateStreams(&corev3.Http2ProtocolOptions{ConnectionKeepalive: keepalive})),
		RetryPolicy:             clusterRetryPolicy(p),
	}
	spreadStreams(o, maxStreams)
	if p.WaitForReady > 0 {
		// Calls that waited at the placeholder still carry its node header, which must be stripped.
		o.HttpFilters = upstreamFilters(removeHeader(NodeHeader))
	}
	http2 := o.GetExplicitHttpConfig().GetHttp2ProtocolOptions()
	isolateInvalidMessages(http2, maxHeadersKb)
	// With its default codec, Envoy 1.40 crashes if an invalid response makes room on a full connection while another
	// call is waiting. oghttp2 takes more CPU time.
	http2.UseOghttp2Codec = wrapperspb.Bool(true)
	return o
}

// maxStreams is the lowest stream limit that RFC 9113 recommends for servers. It is below [maxInboundStreams].
const maxStreams = 100

// spreadStreams makes [http2Options] open another connection at a server's stream limit, which is 0 if unknown. Envoy
// does not wait for the server's SETTINGS, so the server would refuse part of a burst on a new connection, and the
// retries would go to other pods.
func spreadStreams(o *upstreamv3.HttpProtocolOptions, limit uint8) {
	streams := min(cmp.Or(limit, maxStreams), maxStreams)
	o.GetExplicitHttpConfig().GetHttp2ProtocolOptions().MaxConcurrentStreams = number(uint32(streams))
}

// An upstream connection is closed once its peer has acknowledged nothing for stallTimeout. Otherwise it would take
// calls after a network outage, but stay silent until the next retransmission, for up to two minutes.
//
// gRPC uses the same value for TCP_USER_TIMEOUT. Linux retransmits 12.6 seconds after a loss, so streams survive
// outages of that length. Keepalive probes cover connections on which only the server has data to retransmit. They are
// frequent enough for an idle connection to survive the same outages.
const (
	stallTimeout  = 20 * time.Second
	probeAfter    = 5 * time.Second
	probeInterval = 2 * time.Second
)

// Linux's socket option numbers. Sidecars run on Linux, whichever system compiles this package.
const (
	ipprotoTCP     = 6
	tcpUserTimeout = 18
	solSocket      = 1
	soPriority     = 12
)

// closeStalledConnections applies [stallTimeout] to an HTTP/2 cluster. It does not suit HTTP/1.1, where a slow reader
// closes the TCP window, which also triggers the timeout. Without a source address, Envoy does not bind the socket. It
// skips the options for Unix sockets.
func closeStalledConnections(c *clusterv3.Cluster) {
	timeout := max(stallTimeout, c.GetConnectTimeout().AsDuration()) // the option also limits the handshake
	c.UpstreamBindConfig = &corev3.BindConfig{SocketOptions: []*corev3.SocketOption{{
		Level: ipprotoTCP,
		Name:  tcpUserTimeout,
		Value: &corev3.SocketOption_IntValue{IntValue: timeout.Milliseconds()},
	}}}
	probeConnections(c)
}

// markPassthrough lets the kernel programs tell a cluster's connections from those that carry the sidecar's own
// requests; see [redirection.PassthroughPriority].
func markPassthrough(c *clusterv3.Cluster) {
	c.UpstreamBindConfig = &corev3.BindConfig{SocketOptions: []*corev3.SocketOption{{
		Level: solSocket,
		Name:  soPriority,
		Value: &corev3.SocketOption_IntValue{IntValue: redirection.PassthroughPriority},
	}}}
}

// probeConnections enables TCP keepalive, because the application's own probes end at the sidecar. It suits every
// protocol: a slow reader still responds to probes.
func probeConnections(c *clusterv3.Cluster) {
	c.UpstreamConnectionOptions = &clusterv3.UpstreamConnectionOptions{TcpKeepalive: &corev3.TcpKeepalive{
		KeepaliveTime:     number(uint32(probeAfter.Seconds())),
		KeepaliveInterval: number(uint32(probeInterval.Seconds())),
	}}
}

// expireIdleConnections closes idle connections before an HTTP/1.1 server does, which can fail a request that is not
// safe to retry. Gunicorn waits for 2 seconds, and Node.js for 5. In older Envoy versions, the timeout also limits
// the handshake, so a policy can only raise it.
func expireIdleConnections(c *clusterv3.Cluster, options *upstreamv3.HttpProtocolOptions, p *nodecache.Policy) {
	shortest := c.GetConnectTimeout().AsDuration() + 500*time.Millisecond
	options.CommonHttpProtocolOptions.IdleTimeout = duration(max(shortest, p.HTTPIdleTimeout))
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
