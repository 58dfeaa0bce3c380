package endpoints

import (
	"hash/crc32"
	"slices"
)

// Reduce returns at most n endpoints, and the ClusterIP fallback. Serving endpoints are preferred. Each node keeps a
// different run of them, so that all receive calls in a large cluster.
func Reduce(all []Endpoint, n int, node string) []Endpoint {
	if len(all) <= n+1 {
		return all
	}
	var serving, others, fallback []Endpoint
	for _, e := range all {
		switch {
		case e.LastResort:
			fallback = append(fallback, e)
		case e.IsServing():
			serving = append(serving, e)
		default:
			others = append(others, e)
		}
	}
	if len(serving) > n {
		first := int(crc32.ChecksumIEEE([]byte(node)) % uint32(len(serving)-n+1))
		serving = serving[first : first+n]
	}
	return slices.Concat(serving, others[:min(len(others), n-len(serving))], fallback)
}
