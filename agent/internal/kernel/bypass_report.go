package kernel

import (
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/agent/internal/kernel/bypass"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// lastingBypass is how long a connection must bypass its sidecar to count as a failure.
	lastingBypass = 30 * time.Second
	// ReasonBypassed is the reason of that failure.
	ReasonBypassed = "sidecar-bypassed"
)

// bypassReport is the immutable result of a scan.
type bypassReport struct {
	bypasses []bypass.Bypass
	flows    http2Flows
	err      error // why connections are not watched
}

// Bypasses returns the connections of a pod ("namespace/name") that bypass its sidecar.
func (b *BypassMonitor) Bypasses(pod string) (found []bypass.Bypass) {
	if b == nil {
		return nil
	}
	for _, c := range b.report.Load().bypasses {
		if c.Pod.String() == pod {
			found = append(found, c)
		}
	}
	return found
}

// BypassingPods returns the pods with connections that bypass their sidecars.
func (b *BypassMonitor) BypassingPods() []*nodecache.Pod {
	if b == nil {
		return nil
	}
	pods := map[string]*nodecache.Pod{}
	for _, c := range b.report.Load().bypasses {
		pods[c.Pod.UID] = c.Pod
	}
	return slices.Collect(maps.Values(pods))
}

// failures returns one failure for each reason for which connections keep bypassing their sidecars.
func (b *BypassMonitor) failures() (failures []Failure) {
	if b == nil {
		return nil
	}
	report := b.report.Load()
	if report.err != nil {
		return []Failure{newFailure(health.Redirect, "bypass-detection",
			"connections that bypass sidecars cannot be found: "+report.err.Error(), fixKernel, nil)}
	}
	for _, reason := range bypass.Reasons {
		pods := map[string]AffectedPod{}
		for _, c := range report.bypasses {
			if c.Reason == reason && time.Since(c.Since) > lastingBypass {
				pods[c.Pod.UID] = AffectedPod{Pod: c.Pod}
			}
		}
		if len(pods) > 0 {
			cause, fix := reason.Describe()
			failures = append(failures, newFailure(health.Redirect, ReasonBypassed,
				"some connections bypass their sidecar: "+cause,
				fix+"; the affected pods have the Event NotRedirected", slices.Collect(maps.Values(pods))))
		}
	}
	return failures
}

func (b *BypassMonitor) collect(ch chan<- prometheus.Metric) {
	open := map[bypass.Reason]int{}
	for _, c := range b.report.Load().bypasses {
		open[c.Reason]++
	}
	for _, reason := range bypass.Reasons {
		gauge(ch, descBypassing, float64(open[reason]), string(reason))
	}
	counter(ch, descBypassResets, b.count.Load())
}
