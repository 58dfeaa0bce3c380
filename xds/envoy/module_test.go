package envoy

import (
	"runtime"
	"testing"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"

	"github.com/fingerpost/fingerpost/xds/module"
)

// loaderCluster returns the cluster that loads the module. It must be the first of a static configuration.
func loaderCluster(t *testing.T) *clusterv3.Cluster {
	script, err := module.Loader(runtime.GOARCH)
	check(t, err)
	return ModuleLoaderCluster(script)
}
