package envoy

import (
	"slices"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/proto"
)

// EncodeRoutes returns valid routes in their final form, for sidecars without and with mTLS. They marshal as the originals
// would after [WithRetryRoutes] and [AddTLSRetries], which leave them unchanged. Their fields cannot be read, and a table
// takes a fraction of the time to copy and encode them.
func EncodeRoutes(routes []*routev3.Route) (plain, tls []*routev3.Route, err error) {
	table := WithRetryRoutes(&routev3.RouteConfiguration{VirtualHosts: []*routev3.VirtualHost{{Routes: routes}}})
	if plain, err = encodeRoutes(table.VirtualHosts[0].Routes); err != nil {
		return nil, nil, err
	}
	AddTLSRetries(table)
	tls, err = encodeRoutes(table.VirtualHosts[0].Routes)
	return plain, tls, err
}

func encodeRoutes(routes []*routev3.Route) ([]*routev3.Route, error) {
	encoded := make([]*routev3.Route, len(routes))
	for i, r := range routes {
		raw, err := proto.MarshalOptions{Deterministic: true}.Marshal(r)
		if err != nil {
			return nil, err
		}
		encoded[i] = &routev3.Route{}
		encoded[i].ProtoReflect().SetUnknown(raw)
	}
	return encoded, nil
}

// WithoutEncoded returns the routes that are not from [EncodeRoutes].
func WithoutEncoded(routes []*routev3.Route) []*routev3.Route {
	return slices.DeleteFunc(slices.Clone(routes), isEncoded)
}

func isEncoded(r *routev3.Route) bool { return len(r.ProtoReflect().GetUnknown()) > 0 }

// Table is a route table that may have routes from [EncodeRoutes].
type Table struct{ *routev3.RouteConfiguration }

// ValidateAll skips the virtual hosts with encoded routes, which must already be validated. It modifies the table while it
// runs.
func (t Table) ValidateAll() error {
	all := t.VirtualHosts
	defer func() { t.VirtualHosts = all }()
	t.VirtualHosts = slices.DeleteFunc(slices.Clone(all), func(h *routev3.VirtualHost) bool {
		return slices.ContainsFunc(h.GetRoutes(), isEncoded)
	})
	return t.RouteConfiguration.ValidateAll()
}

// ExtractRoutes moves a listener's inline route table to RDS, under the listener's name, and returns the table. A
// starting Envoy waits for it indefinitely. The listener's first filter must be the connection manager.
func ExtractRoutes(l *listenerv3.Listener) *routev3.RouteConfiguration {
	filter, m := l.GetFilterChains()[0].GetFilters()[0], &hcmv3.HttpConnectionManager{}
	if err := filter.GetTypedConfig().UnmarshalTo(m); err != nil {
		panic(err)
	}
	table := m.GetRouteConfig()
	table.Name = l.GetName()
	m.RouteSpecifier = &hcmv3.HttpConnectionManager_Rds{
		Rds: &hcmv3.Rds{RouteConfigName: table.Name, ConfigSource: overADS(0)},
	}
	filter.ConfigType = &listenerv3.Filter_TypedConfig{TypedConfig: pack(m)}
	return table
}
