package envoy

import (
	"net/http"
	"strconv"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	"github.com/fingerpost/fingerpost/internal/authz"
)

// InboundTunnels is the name of the [InboundTunnelCluster].
const InboundTunnels = "inbound-tcp"

// A tunnel retries a refused connection to the application for about a second. Its caller has already been accepted, and
// software that retries a refusal, as in an election, often takes a close for the failure of its peer.
const (
	localAttempts = 16
	localBackOff  = 20 * time.Millisecond // Envoy's random backoff grows to ten times this
)

// InboundTunnelCluster returns the cluster that connects tunnels to the application.
func InboundTunnelCluster() *clusterv3.Cluster {
	c := InboundCluster(nil, 0)
	c.Name, c.ConnectTimeout, c.TypedExtensionProtocolOptions = InboundTunnels, duration(tcpConnectTimeout), nil
	c.PerConnectionBufferLimitBytes = number(inboundBuffer)
	c.TransportSocket = tcpSocket()
	return c
}

// tunnelRoute returns the route that terminates the tunnels to a port, and is named after the port. The route for
// requests never matches a tunnel, which has no path, and does not allow CONNECT.
func tunnelRoute(rules authz.Rules, tunnel authz.Call) *routev3.Route {
	cluster := InboundTunnels
	if setsIdentity(tunnel) {
		cluster = inboundH2C
	}
	route := connectRoute(cluster)
	route.Name = strconv.Itoa(int(tunnel.Port))
	route.Match.FilterState = []*matcherv3.FilterStateMatcher{{
		Key:     serverNameState,
		Matcher: &matcherv3.FilterStateMatcher_StringMatch{StringMatch: namesPort(tunnel.Port)},
	}}
	setRules(route, rules, tunnel)
	return route
}

func connectRoute(cluster string) *routev3.Route {
	return &routev3.Route{
		Match: &routev3.RouteMatch{
			PathSpecifier: &routev3.RouteMatch_ConnectMatcher_{ConnectMatcher: &routev3.RouteMatch_ConnectMatcher{}},
			Headers:       []*routev3.HeaderMatcher{isConnect()}, // the matcher also accepts CONNECT-UDP
		},
		Action: &routev3.Route_Route{Route: &routev3.RouteAction{
			ClusterSpecifier: &routev3.RouteAction_Cluster{Cluster: cluster},
			Timeout:          duration(0),
			IdleTimeout:      duration(0),
			RetryPolicy: &routev3.RetryPolicy{
				RetryOn:      "connect-failure",
				NumRetries:   number(localAttempts - 1),
				RetryBackOff: &routev3.RetryPolicy_RetryBackOff{BaseInterval: duration(localBackOff)},
			},
			UpgradeConfigs: []*routev3.RouteAction_UpgradeConfig{{
				UpgradeType:   http.MethodConnect,
				ConnectConfig: &routev3.RouteAction_UpgradeConfig_ConnectConfig{},
			}},
		}},
	}
}

func isConnect() *routev3.HeaderMatcher {
	return &routev3.HeaderMatcher{
		Name:                 ":method",
		HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: textIs(http.MethodConnect)},
	}
}
