package publish

import (
	"hash/maphash"
	"iter"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/encoding/protowire"
)

// Field numbers of Envoy's ClusterLoadAssignment, LocalityLbEndpoints and LbEndpoint.
const (
	localitiesField               = 2
	endpointsField, priorityField = 2, 5
	healthField, weightField      = 2, 4
)

var endpointSeed = maphash.MakeSeed()

// endpointSet has a hash of each healthy endpoint in the first priority of a cluster, without its weight.
type endpointSet map[uint64]struct{}

// largeEndpointSet returns the set of an encoded ClusterLoadAssignment, or nil if it has fewer than [minPacedEndpoints].
// Decoding the whole message would take longer than compiling it.
func largeEndpointSet(assignment []byte) endpointSet {
	var all [][]byte
	for number, locality := range wireFields(assignment) {
		if number != localitiesField {
			continue
		}
		before := len(all)
		for number, value := range wireFields(locality) {
			switch number {
			case endpointsField:
				all = append(all, value)
			case priorityField: // follows the endpoints, unless it is 0
				all = all[:before]
			}
		}
	}
	if len(all) < minPacedEndpoints {
		return nil
	}
	set := make(endpointSet, len(all))
	for _, endpoint := range all {
		sum, isHealthy := uint64(0), true
		for number, value := range wireFields(endpoint) {
			switch number {
			case healthField:
				isHealthy = value[0] == byte(corev3.HealthStatus_HEALTHY)
			case weightField:
			default:
				sum += maphash.Bytes(endpointSeed, value)
			}
		}
		if isHealthy {
			set[sum] = struct{}{}
		}
	}
	if len(set) < minPacedEndpoints {
		return nil
	}
	return set
}

// differences returns the number of endpoints that were added or removed, whichever is larger.
func (s endpointSet) differences(old endpointSet) int {
	n := max(len(s), len(old))
	for e := range s {
		if _, ok := old[e]; ok {
			n--
		}
	}
	return n
}

// wireFields yields the fields of an encoded message, without tags and lengths.
func wireFields(message []byte) iter.Seq2[protowire.Number, []byte] {
	return func(yield func(protowire.Number, []byte) bool) {
		for rest := message; ; {
			number, kind, size := protowire.ConsumeField(rest)
			if size < 0 {
				return
			}
			value := rest[protowire.SizeTag(number):size]
			if kind == protowire.BytesType {
				value, _ = protowire.ConsumeBytes(value)
			}
			if rest = rest[size:]; !yield(number, value) {
				return
			}
		}
	}
}
