package tlsstatus

import (
	"fmt"
	"slices"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/annotations/unmatched"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// TunnelPorts returns the [nodecache.PodView.TunnelPorts] that the pod's rate limits leave open.
func TunnelPorts(dir *nodecache.Directory, pod nodecache.PodView) []uint16 {
	limited := resources.LimitedPorts(dir, pod.UID)
	return slices.DeleteFunc(pod.TunnelPorts(), func(port uint16) bool { return slices.Contains(limited, port) })
}

// RateLimitGaps describes the ways in which callers can bypass a pod's rate limits, with their fixes.
func RateLimitGaps(dir *nodecache.Directory, pod nodecache.PodView) (gaps []string) {
	if len(pod.RateLimits) == 0 {
		return nil
	}
	if !pod.RequiresTLS() {
		gaps = append(gaps, annotations.RateLimitsNeedStrict)
	}
	addListed := func(annotation string, ports []uint16) {
		if i := slices.IndexFunc(ports, pod.IsMarked); i >= 0 {
			gaps = append(gaps, fmt.Sprintf("callers bypass the rate limits on port %d: remove it from %s", ports[i], annotation))
		}
	}
	addListed(annotations.PlaintextPorts, pod.PlaintextPorts)
	addListed(annotations.ExcludePorts, pod.ExcludedPorts)
	if len(resources.LimitedPorts(dir, pod.UID)) == 0 && !slices.ContainsFunc(pod.IdentityPorts, pod.RequiresHTTP) {
		gaps = append(gaps, "tunnels bypass the rate limits, because no mTLS port is known to serve plaintext gRPC: "+
			"list the pod's HTTP ports in "+annotations.IdentityPorts)
	}
	return gaps
}

// addUnmatched adds the callers and methods that a pod with rate limits names, but that match no calls.
func (s Sources) addUnmatched(row *mtls.PodStatus, pod *nodecache.Pod, callers *CallerCheck) {
	if len(pod.RateLimits) == 0 {
		return
	}
	row.UnmatchedMethods = unmatched.Methods(pod.Common, s.Directory.Owner(pod.Owner))
	messages := slices.Clone(row.UnmatchedMethods)
	for _, l := range pod.RateLimits {
		messages = append(messages, callers.Unmatched(pod.Namespace, l)...)
	}
	slices.Sort(messages)
	row.Problems = append(row.Problems, slices.Compact(messages)...)
}
