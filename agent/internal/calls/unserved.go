package calls

import (
	"net/netip"

	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"

	"github.com/fingerpost/fingerpost/internal/clustername"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// reportUnserved passes the clusters of the calls that reached no server to [Options.Unserved].
func (r *Receiver) reportUnserved(c *caller, entries []*accesslog.HTTPAccessLogEntry) {
	var clusters []string
	for _, e := range entries {
		switch common := e.GetCommonProperties(); {
		case common.GetUpstreamRemoteAddress().GetSocketAddress() != nil:
		case common.GetUpstreamCluster() != "":
			clusters = append(clusters, common.GetUpstreamCluster())
		default:
			clusters = append(clusters, missingClusters(c.namespace, e)...)
		}
	}
	if len(clusters) > 0 && r.o.Unserved != nil {
		r.o.Unserved(c.namespace, clusters...)
	}
}

// missingClusters returns the clusters that a call without one may have waited for. Envoy does not log the name.
func missingClusters(namespace string, e *accesslog.HTTPAccessLogEntry) []string {
	request := e.GetRequest()
	route := resources.RouteByName(resources.Call{
		Namespace: namespace,
		Authority: request.GetAuthority(),
		Path:      request.GetPath(),
		IsHTTP:    protocolOf(request) != grpcCall,
		Form:      resources.OnDemand,
	})
	clusters := []string{route.Cluster}
	local := e.GetCommonProperties().GetDownstreamLocalAddress().GetSocketAddress().GetAddress()
	if number, err := netip.ParseAddr(local); err == nil {
		for _, service := range []string{route.Service, clustername.SharedService} {
			clusters = append(clusters, resources.RedirectedCluster(number.Unmap(), service))
		}
	}
	return clusters
}
