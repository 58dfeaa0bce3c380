package kubeclient

import "k8s.io/client-go/features"

// DisableReadAhead makes all watches of this process decode one event at a time. By default, a streamed list queues
// 100 undecoded objects, which can exceed an agent's memory limit because each may have 1.5 MB. It has no effect in a
// program that manages client-go's feature gates itself.
func DisableReadAhead() {
	gates, ok := features.FeatureGates().(interface {
		Set(features.Feature, bool) error
	})
	if ok {
		_ = gates.Set(features.WatchListClientConcurrentDecoding, false) // fails only if the gate is locked
	}
}
