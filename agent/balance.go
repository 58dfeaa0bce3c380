//go:build linux

package agent

import (
	"net/netip"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/fingerpost/fingerpost/agent/internal/balance"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// newBalancer creates the component that sets the weights of pods. The publisher must already exist.
func (a *Agent) newBalancer() *balance.Balancer {
	return balance.New(balance.Options{
		Node: a.config.nodeName(),
		PoolOf: func(namespace, cluster string) (resources.PoolID, bool) {
			return a.compiler.PoolOf(a.directory, namespace, cluster)
		},
		Members:     func(id resources.PoolID) [][]resources.PoolMember { return a.compiler.PoolMembers(a.directory, id) },
		PodAt:       a.runningPodAt,
		Share:       a.peering.ShareFindings,
		Count:       a.countZones,
		IsStreaming: a.directory.IsStreaming,
		Steer:       a.publisher.Steer,
		SetSampling: a.publisher.SetSampling,
		Shedding:    func(id resources.PoolID) resources.SheddingPolicy { return a.compiler.PoolShedding(a.directory, id) },
		SetLimits: func(pod string, limits map[string]uint32) {
			a.server.SetLeaseValues(pod, resources.SheddingRuntime(limits))
		},
		Logger: a.log, Metrics: a.registry,
	})
}

// startSampling makes a sidecar that has just connected report samples of its calls. Otherwise that would start only
// with its first call metrics.
func (a *Agent) startSampling(node *corev3.Node, caller ads.Caller) {
	client, err := resources.ParseClient(node)
	if err != nil || !client.HasRuntime() || caller.Pod == "" && a.features.IdentityEnabled {
		return
	}
	if a.localPod(client.Namespace, client.Pod) != nil {
		a.balancer.Observe(client.Namespace + "/" + client.Pod)
	}
}

// runningPodAt returns the pod with an address, which may be terminating, or nil.
func (a *Agent) runningPodAt(addr netip.Addr) *nodecache.Pod {
	if pod := a.store.At(addr); pod != nil {
		return &pod.Pod
	}
	for _, pod := range a.store.AllAt(addr) {
		isTerminating := pod.State == nodecache.Draining || pod.Reason == kube.ReasonTerminating
		if !pod.HostNetwork && (isTerminating || pod.State == nodecache.OnNotReadyNode) {
			return &pod.Pod
		}
	}
	return nil
}
