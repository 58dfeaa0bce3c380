package envoy

import (
	"testing"

	"github.com/fingerpost/fingerpost/xds/endpoints"
)

func TestAllConnectionsAreProbedButOnlyHTTP2CanStall(t *testing.T) {
	for settings, hasStallTimeout := range map[endpoints.Settings]bool{
		{}:                                     true,
		{AnyProtocol: true, MostlyHTTP2: true}: true,
		{AnyProtocol: true}:                    false,
	} {
		c := Cluster(&endpoints.Plan{Settings: settings}, endpoints.Client{})
		if c.GetUpstreamConnectionOptions().GetTcpKeepalive() == nil || (c.GetUpstreamBindConfig() != nil) != hasStallTimeout {
			t.Errorf("%+v: %v, %v", settings, c.GetUpstreamConnectionOptions(), c.GetUpstreamBindConfig())
		}
	}
}
