package envoy

import (
	"slices"
	"strconv"
	"strings"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	modulesv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/dynamic_modules/v3"
	statev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	httpmodulev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/dynamic_modules/v3"
	listenermodulev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/dynamic_modules/v3"
	inspectorv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/http_inspector/v3"
	networkmodulev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/dynamic_modules/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	setstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/set_filter_state/v3"
	socketmodulev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/dynamic_modules/v3"
	upstreamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/xds/module"
)

// Clusters and listeners are built for a sidecar that has the module. The name of every part that needs it starts with
// modulePrefix, which is how [ClusterWithoutModule] and [ListenerWithoutModule] find them.
const modulePrefix = "fingerpost.module."

// The clusters that deliver the module. No call uses them.
const (
	ModuleLoader = "fingerpost-module-loader"
	ModuleMarker = "fingerpost-module"
)

// ModuleExtensions lists the Envoy extensions that the module needs, by category.
var ModuleExtensions = [][2]string{
	{"envoy.filters.http.upstream", upstreamLuaFilter},
	{"envoy.filters.http", "envoy.extensions.filters.http.dynamic_modules"},
	{"envoy.filters.listener", "envoy.filters.listener.dynamic_modules"},
	{"envoy.filters.network", "envoy.filters.network.dynamic_modules"},
	{"envoy.transport_sockets.downstream", "envoy.transport_sockets.dynamic_modules"},
	{"envoy.transport_sockets.upstream", "envoy.transport_sockets.dynamic_modules"},
}

// ModuleLoaderCluster returns a cluster that runs the script of [module.Loader] when Envoy receives it.
func ModuleLoaderCluster(script string) *clusterv3.Cluster {
	options := &upstreamv3.HttpProtocolOptions{UpstreamProtocolOptions: explicitHTTP2(&corev3.Http2ProtocolOptions{})}
	addUpstreamLua(options, script)
	return newCluster(ModuleLoader, time.Second, options)
}

// ModuleMarkerCluster returns a cluster that Envoy accepts only if it can use the module.
func ModuleMarkerCluster() *clusterv3.Cluster {
	c := newCluster(ModuleMarker, time.Second, nil)
	c.TransportSocket = serverSocket()
	return c
}

func moduleConfig() *modulesv3.DynamicModuleConfig {
	return &modulesv3.DynamicModuleConfig{Name: module.Name}
}

func moduleSocket(name string) *corev3.TransportSocket { return configuredSocket(name, nil) }

func configuredSocket(name string, value *anypb.Any) *corev3.TransportSocket {
	config := &socketmodulev3.DynamicModuleTransportSocket{
		DynamicModuleConfig:   moduleConfig(),
		TransportSocketName:   name,
		TransportSocketConfig: value,
	}
	return &corev3.TransportSocket{
		Name:       modulePrefix + name,
		ConfigType: &corev3.TransportSocket_TypedConfig{TypedConfig: pack(config)},
	}
}

// serverSocket returns the plaintext socket for a cluster of HTTP requests; see server.c. A TCP proxy must not use it,
// because it would take the application's HTTP/2 for Envoy's own.
func serverSocket() *corev3.TransportSocket { return moduleSocket("server") }

// serviceSocket is like [serverSocket], and tracks the connections to a Service port; see [addressList].
func serviceSocket(addresses string) *corev3.TransportSocket {
	return configuredSocket("server", pack(wrapperspb.String(addresses)))
}

// tcpSocket returns the socket between a TCP proxy and an application; see tcp.c.
func tcpSocket() *corev3.TransportSocket { return moduleSocket("tcp") }

func moduleFilter(name string) *listenerv3.Filter {
	return networkFilter(modulePrefix+name, &networkmodulev3.DynamicModuleNetworkFilter{
		DynamicModuleConfig: moduleConfig(),
		FilterName:          name,
	})
}

// moduleState returns a filter that sets a connection's filter state only if the sidecar has the module.
func moduleState(value *statev3.FilterStateValue) *listenerv3.Filter {
	return networkFilter(modulePrefix+"state", &setstatev3.Config{OnNewConnection: []*statev3.FilterStateValue{value}})
}

// The forms of the module's HTTP filter.
const (
	outboundCalls = "outbound"
	inboundCalls  = "inbound"
)

// keepEndings returns the network filters for a connection manager whose calls end as on a direct connection; see
// caller.c and call.c. It modifies m.
func keepEndings(m *hcmv3.HttpConnectionManager, form string) []*listenerv3.Filter {
	calls := httpFilter(modulePrefix+form, &httpmodulev3.DynamicModuleFilter{
		DynamicModuleConfig: moduleConfig(),
		FilterName:          form,
	})
	m.HttpFilters = slices.Insert(m.HttpFilters, 0, calls)
	return []*listenerv3.Filter{moduleFilter("caller"), networkFilter(ConnectionManager, m)}
}

// cutTag continues the response flags in a tag; see [callstats.CutKey].
const cutTag = "%DYNAMIC_METADATA(" + callstats.CutNamespace + ":" + callstats.CutKey + ")%"

// detectionFilter returns the listener filter that detects HTTP; see detect.c.
func detectionFilter(port uint16, hasTimeout bool) *listenerv3.ListenerFilter {
	form := "patient"
	if hasTimeout {
		form = "timed"
	}
	config := &listenermodulev3.DynamicModuleListenerFilter{
		DynamicModuleConfig: moduleConfig(),
		FilterName:          form,
		FilterConfig:        pack(wrapperspb.String(strconv.Itoa(int(port)))),
	}
	return &listenerv3.ListenerFilter{
		Name:       modulePrefix + form,
		ConfigType: &listenerv3.ListenerFilter_TypedConfig{TypedConfig: pack(config)},
	}
}

func httpInspector() *listenerv3.ListenerFilter {
	return &listenerv3.ListenerFilter{
		Name:       HTTPInspector,
		ConfigType: &listenerv3.ListenerFilter_TypedConfig{TypedConfig: pack(&inspectorv3.HttpInspector{})},
	}
}

func needsModule[Part interface{ GetName() string }](part Part) bool {
	return strings.HasPrefix(part.GetName(), modulePrefix)
}

// ClusterWithoutModule modifies a cluster for a sidecar that lacks the module.
func ClusterWithoutModule(c *clusterv3.Cluster) {
	if needsModule(c.GetTransportSocket()) {
		c.TransportSocket = nil
	}
	removeFallback(c)
}

// ListenerWithoutModule modifies a listener for a sidecar that lacks the module.
func ListenerWithoutModule(l *listenerv3.Listener) error {
	for i, f := range l.GetListenerFilters() {
		if needsModule(f) {
			l.ListenerFilters[i] = httpInspector()
		}
	}
	l.FilterChains = slices.DeleteFunc(l.FilterChains, needsModule)
	for _, chain := range l.GetFilterChains() {
		if needsModule(chain.GetTransportSocket()) {
			chain.TransportSocket = nil
		}
		chain.Filters = slices.DeleteFunc(chain.Filters, needsModule)
		for i, f := range chain.GetFilters() {
			if f.GetName() != ConnectionManager {
				continue
			}
			m := &hcmv3.HttpConnectionManager{}
			if err := f.GetTypedConfig().UnmarshalTo(m); err != nil {
				return err
			}
			m.HttpFilters = slices.DeleteFunc(m.HttpFilters, needsModule)
			chain.Filters[i] = networkFilter(ConnectionManager, m)
		}
	}
	return nil
}
