package envoy

import (
	"crypto/tls"
	"io"
	"slices"
	"strconv"
	"testing"

	bootstrapv3 "github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	internalv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/bootstrap/internal_listener/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/internal/authz"
)

// inlineTunnelRules replaces the filter chain for raw tunnels with one per guard. Its ALPN protocol is the guard's index.
func (s *guardedServer) inlineTunnelRules(l *listenerv3.Listener, all []guard) {
	raw := l.FilterChains[1]
	l.FilterChains = l.FilterChains[:1]
	for i, g := range all {
		chain := proto.CloneOf(raw)
		chain.TransportSocket = l.FilterChains[0].TransportSocket
		chain.FilterChainMatch.ApplicationProtocols = []string{strconv.Itoa(i)}
		rules := TunnelRules(g.rules, s.tunnels(g), nil).GetTypedConfig()
		at := slices.IndexFunc(chain.GetFilters(), func(f *listenerv3.Filter) bool { return f.GetName() == InboundRules })
		chain.Filters[at].ConfigType = &listenerv3.Filter_TypedConfig{TypedConfig: rules}
		l.FilterChains = append(l.FilterChains, chain)
	}
}

// inboundBootstrap returns a static configuration with everything that an inbound listener needs, except the module.
func inboundBootstrap(l *listenerv3.Listener) *bootstrapv3.Bootstrap {
	listeners, clusters := IdentityHops()
	agent := staticCopy(InboundCluster(nil, 0), agentCluster, noTLSAddress())
	flags := map[string]*structpb.Value{
		"envoy.reloadable_features.tcp_proxy_delay_route_selection":      structpb.NewStringValue("1"),
		"envoy.reloadable_features.enable_send_rst_on_user_space_socket": structpb.NewStringValue("0"),
	}
	return &bootstrapv3.Bootstrap{
		StaticResources: &bootstrapv3.Bootstrap_StaticResources{
			Listeners: append(listeners, l),
			Clusters:  append(clusters, agent, InboundCluster(nil, 0), InboundTunnelCluster(), IdentityCluster()),
		},
		BootstrapExtensions: []*corev3.TypedExtensionConfig{{
			Name:        "envoy.bootstrap.internal_listener",
			TypedConfig: pack(&internalv3.InternalListener{BufferSizeKb: number(128)}),
		}},
		LayeredRuntime: &bootstrapv3.LayeredRuntime{Layers: []*bootstrapv3.RuntimeLayer{{
			Name:           "static",
			LayerSpecifier: &bootstrapv3.RuntimeLayer_StaticLayer{StaticLayer: &structpb.Struct{Fields: flags}},
		}}},
	}
}

// applyModule loads the module, or removes what needs it.
func (s *guardedServer) applyModule(t *testing.T, r *bootstrapv3.Bootstrap_StaticResources) {
	if !s.lacksModule {
		r.Clusters = slices.Insert(r.Clusters, 0, loaderCluster(t))
		return
	}
	for _, c := range r.GetClusters() {
		ClusterWithoutModule(c)
	}
	for _, l := range r.GetListeners() {
		check(t, ListenerWithoutModule(l))
	}
}

func (s *guardedServer) dialRaw(t *testing.T, guard int, c authz.Call) *tls.Conn {
	return s.dial(t, c, strconv.Itoa(guard))
}

// reaches reports whether a raw tunnel reaches the application.
func (s *guardedServer) reaches(t *testing.T, guard int, c authz.Call) bool {
	conn := s.dialRaw(t, guard, c)
	defer conn.Close()
	_, _ = io.WriteString(conn, "GET / HTTP/1.0\r\n\r\n") // fails if the tunnel is already closed
	response, _ := io.ReadAll(conn)
	return len(response) > 0
}
