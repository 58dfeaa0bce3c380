package calls

import (
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/agent/internal/balance"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/attribution"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// reportUnserved passes the clusters of the calls that reached no server to [Options.Unserved].
func (r *Receiver) reportUnserved(c *attribution.Caller, calls []*decode.Call) {
	var clusters []string
	for _, call := range calls {
		switch {
		case call.Endpoint.IsValid():
		case call.Cluster != "":
			clusters = append(clusters, call.Cluster)
		default:
			clusters = append(clusters, missingClusters(c.Namespace, call)...)
		}
	}
	if len(clusters) > 0 && r.o.Unserved != nil {
		r.o.Unserved(c.Namespace, clusters...)
	}
}

// maxWaitingServices limits the work for one flush.
const maxWaitingServices = 16

// reportWaiting passes the gRPC services of the calls that wait for a cluster to [Options.Waiting].
func (r *Receiver) reportWaiting(c *attribution.Caller, paths []string) {
	var services []string
	for _, path := range paths {
		service, _ := resources.ParseCallPath(path)
		if service != "" && len(services) < maxWaitingServices && !slices.Contains(services, service) {
			services = append(services, service)
		}
	}
	if len(services) > 0 && r.o.Waiting != nil {
		r.o.Waiting(c.Namespace, services)
	}
}

// missingClusters returns the clusters that a call without one may have waited for. Envoy does not log the name.
func missingClusters(namespace string, call *decode.Call) []string {
	route := resources.RouteByName(resources.Call{
		Namespace: namespace,
		Authority: call.Authority,
		Path:      call.RequestURI,
		IsHTTP:    call.Protocol != decode.GRPC,
		Form:      resources.OnDemand,
	})
	clusters := []string{route.Cluster}
	if call.Local.IsValid() {
		for _, service := range []string{route.Service, clustername.SharedService} {
			clusters = append(clusters, resources.RedirectedCluster(call.Local, service))
		}
	}
	return clusters
}

// reportServed passes the revisions (NAMESPACE/NAME) that have completed a sidecar's calls to [Options.Served].
func (r *Receiver) reportServed(revisions map[string]bool) {
	if r.o.Served == nil {
		return
	}
	for id := range revisions {
		namespace, name, _ := strings.Cut(id, "/")
		if revision := r.o.Store.Revision(namespace, name); revision != nil {
			r.o.Served(revision.Key)
		}
	}
}

// reportServedLoads is like reportServed, for the load reports of a proxyless client.
func (r *Receiver) reportServedLoads(loads []balance.Load) {
	if r.o.Served == nil {
		return
	}
	for i := range loads {
		if pod := r.o.Store.At(loads[i].Addr); pod != nil && loads[i].OK > 0 {
			r.o.Served(pod.Owner)
		}
	}
}
