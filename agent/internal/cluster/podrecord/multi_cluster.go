package podrecord

import (
	"cmp"
	"strings"

	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/fingerpost/fingerpost/nodecache"
)

// readGlobal applies the annotations of Cilium's Cluster Mesh, under their current or deprecated names.
func readGlobal(s *nodecache.KubeService, annotations map[string]string) {
	get := func(name, deprecated string) string {
		return strings.ToLower(cmp.Or(annotations[name], annotations[deprecated]))
	}
	if s.Global = get("service.cilium.io/global", "io.cilium/global-service") == "true"; !s.Global {
		return
	}
	switch get("service.cilium.io/affinity", "io.cilium/service-affinity") {
	case "local":
		s.ClusterAffinity = nodecache.AffinityLocal
	case "remote":
		s.ClusterAffinity = nodecache.AffinityRemote
	}
}

// isImported reports whether a slice has a label of the Multi-Cluster Services API (KEP-1645).
func isImported(s *discoveryv1.EndpointSlice) bool {
	return s.Labels["multicluster.kubernetes.io/source-cluster"] != "" || s.Labels["multicluster.kubernetes.io/service-name"] != ""
}
