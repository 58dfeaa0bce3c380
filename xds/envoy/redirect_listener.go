package envoy

import (
	"fmt"
	"slices"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	"google.golang.org/protobuf/types/known/structpb"
)

// HTTPInspector is the name of the Envoy extension that detects HTTP.
const HTTPInspector = "envoy.filters.listener.http_inspector"

// redirectAddress formats as the loopback address that identifies a connection's original destination.
const redirectAddress = "%DOWNSTREAM_LOCAL_ADDRESS_WITHOUT_PORT%"

// detectionTimeout is how long a sidecar waits for a client's first bytes, before it assumes that the server speaks
// first. The module has the same value.
const detectionTimeout = time.Second

// RedirectListener returns the listener for an application's redirected connections. It has its own route table,
// because it ignores authorities; see [RedirectTable].
func RedirectListener(port uint16, series uint32, o ListenerOptions) *listenerv3.Listener {
	l := httpRedirectListener(Redirect, port, series, o)
	// An injected sidecar's bootstrap has a second listener on this port, on the pod IP, for kubelet probes. Both need
	// SO_REUSEPORT.
	l.EnableReusePort = nil
	detectProtocol(l, port, detectionTimeout, o)
	addFallbackChain(l, o)
	return l
}

// RoutedListener is like [RedirectListener], for destinations that have a route or are known to speak gRPC. Detection
// has no timeout, because clients open connections before they need them, or are slow to send their first bytes.
func RoutedListener(port uint16, series uint32, o ListenerOptions) *listenerv3.Listener {
	l := httpRedirectListener(Routed, port, series, o)
	detectProtocol(l, port, 0, o)
	return l
}

// TunnelListener returns the listener that tunnels redirected connections over mTLS. It does not detect protocols, so
// the server may speak first.
func TunnelListener(port uint16, series uint32, o ListenerOptions) *listenerv3.Listener {
	l := outboundListener(Tunnel, "0.0.0.0", port, rawTunnelFilters(o))
	l.PerConnectionBufferLimitBytes = number(tcpBuffer)
	l.FilterChains[0].TransportSocket = moduleSocket("tunnel")
	l.FilterChains = append(l.FilterChains, legacyChain(o))
	return forRedirection(l, series)
}

func httpRedirectListener(name string, port uint16, series uint32, o ListenerOptions) *listenerv3.Listener {
	o.isRedirected = true
	m := egressManager(o)
	m.StatPrefix = Redirect
	// Otherwise Envoy rejects HTTP/1.0 requests without a Host header, which health checkers send.
	m.HttpProtocolOptions.DefaultHostForHttp_10 = "unknown.invalid"
	setRedirectRoutes(m, series)
	l := outboundListener(name, "0.0.0.0", port, keepEndings(m, outboundCalls))
	chain := l.FilterChains[0]
	chain.Filters = slices.Insert(chain.Filters, 0, originalAddressFilter())
	return forRedirection(l, series)
}

// forRedirection makes a listener close all connections that do not arrive on a loopback address. A new series of
// redirect addresses yields a different listener.
func forRedirection(l *listenerv3.Listener, series uint32) *listenerv3.Listener {
	l.FilterChains[0].FilterChainMatch = toLoopback()
	l.Metadata = &corev3.Metadata{FilterMetadata: map[string]*structpb.Struct{"fingerpost.dev/redirect": {
		Fields: map[string]*structpb.Value{"series": structpb.NewStringValue(fmt.Sprintf("%08x", series))},
	}}}
	return l
}

func toLoopback() *listenerv3.FilterChainMatch {
	return &listenerv3.FilterChainMatch{PrefixRanges: []*corev3.CidrRange{{AddressPrefix: "127.0.0.0", PrefixLen: number(8)}}}
}

// detectProtocol restricts a listener's filter chain to HTTP, and passes other connections through. A timeout of 0
// means none.
func detectProtocol(l *listenerv3.Listener, port uint16, timeout time.Duration, o ListenerOptions) {
	l.ListenerFilters = []*listenerv3.ListenerFilter{detectionFilter(port, timeout > 0)}
	l.ListenerFiltersTimeout, l.ContinueOnListenerFiltersTimeout = duration(timeout), true
	l.FilterChains[0].FilterChainMatch.ApplicationProtocols = []string{"h2c", "http/1.1", "http/1.0"}
	l.FilterChains = append(l.FilterChains, &listenerv3.FilterChain{
		FilterChainMatch: toLoopback(),
		TransportSocket:  tcpSocket(),
		Filters:          passthroughFilters(o),
	})
}
