package clustername

import (
	"net/netip"
	"strings"
)

const podLocality, weightedLocality = "pod/", "weighted/"

// FallbackLocality is the sub-zone of the ClusterIP fallback, by which load reports identify it.
const FallbackLocality = "fallback/cluster-ip"

// PodLocality returns the sub-zone of the locality that holds only this endpoint. Proxyless clients report their calls
// by locality, and grpc-go keeps the name that a connection had when it opened, so the name depends on nothing else.
func PodLocality(endpoint netip.AddrPort) string { return podLocality + endpoint.String() }

// WeightedLocality is like [PodLocality], for an endpoint whose peers share a locality. The names differ so that grpc-go
// opens new connections when the peers get their own localities again.
func WeightedLocality(endpoint netip.AddrPort) string { return weightedLocality + endpoint.String() }

// ParsePodLocality returns the IP address of either kind of locality, or the zero value for any other sub-zone.
func ParsePodLocality(subZone string) netip.Addr {
	text, ok := strings.CutPrefix(subZone, podLocality)
	if !ok {
		text, ok = strings.CutPrefix(subZone, weightedLocality)
	}
	if endpoint, err := netip.ParseAddrPort(text); ok && err == nil {
		return endpoint.Addr().WithZone("")
	}
	return netip.Addr{}
}
