package resources

import (
	"cmp"
	"errors"
	"fmt"
	"runtime"
	"sync"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/envoy"
	"github.com/fingerpost/fingerpost/xds/module"
)

// ModuleMarker is the name of the cluster that a sidecar holds if it has the module.
const ModuleMarker = envoy.ModuleMarker

// moduleEnvoyMinor is the first Envoy 1.x that has everything that the module calls.
const moduleEnvoyMinor = 40

// ModuleOffer returns the clusters that deliver the module to a new sidecar, which runs on the agent's architecture.
var ModuleOffer = sync.OnceValues(func() (*xds.ModuleOffer, error) {
	script, err := module.Loader(runtime.GOARCH)
	if err != nil {
		return nil, err
	}
	loader, err := xds.NewResource(xds.ID{Type: xds.Cluster, Name: envoy.ModuleLoader}, envoy.ModuleLoaderCluster(script))
	if err != nil {
		return nil, err
	}
	marker, err := xds.NewResource(xds.ID{Type: xds.Cluster, Name: envoy.ModuleMarker}, envoy.ModuleMarkerCluster())
	if err != nil {
		return nil, err
	}
	return &xds.ModuleOffer{Loader: loader, Marker: marker}, nil
})

// CheckModuleSupport returns why a client cannot load the module, as far as its node shows.
func CheckModuleSupport(node *corev3.Node) error {
	v := node.GetUserAgentBuildVersion().GetVersion()
	if v == nil {
		return errors.New("it reports no Envoy version")
	}
	if cmp.Or(cmp.Compare(v.GetMajorNumber(), 1), cmp.Compare(v.GetMinorNumber(), moduleEnvoyMinor)) < 0 {
		return fmt.Errorf("it needs Envoy 1.%d or later, but the sidecar runs %d.%d",
			moduleEnvoyMinor, v.GetMajorNumber(), v.GetMinorNumber())
	}
	for _, e := range envoy.ModuleExtensions {
		if !hasExtension(node, extension{category: e[0], name: e[1]}) {
			return fmt.Errorf("it needs the extension %s, which the sidecar's Envoy lacks", e[1])
		}
	}
	return nil
}

// WithoutModule returns the form of a cluster, listener or route table for a sidecar that lacks the module.
func WithoutModule(r *xds.Resource) (*xds.Resource, error) {
	m, err := r.Body.UnmarshalNew()
	if err != nil {
		return nil, err
	}
	switch m := m.(type) {
	case *clusterv3.Cluster:
		envoy.ClusterWithoutModule(m)
	case *routev3.RouteConfiguration:
		envoy.TableWithoutModule(m)
	case *listenerv3.Listener:
		if err := envoy.ListenerWithoutModule(m); err != nil {
			return nil, err
		}
	}
	return xds.NewResource(r.ID, m)
}
