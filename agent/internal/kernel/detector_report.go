package kernel

import (
	"github.com/fingerpost/fingerpost/agent/internal/detection"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/redirection"
)

// Unbalanced returns the unmarked Service ports to which this node's pods send HTTP/2 without load balancing, sorted.
func (b *BypassMonitor) Unbalanced() (all []callstats.UnbalancedPort) {
	if b == nil {
		return nil
	}
	flows, ports := b.report.Load().flows, dialedPorts{}
	_, pods := b.redirection.activePods()
	for _, pod := range pods {
		record := b.o.Store.WithUID(pod.uid)
		if record == nil || hasExited(record) {
			continue
		}
		for to := range flows[pod.network] {
			port := ports.at(b.o.Directory, to)
			if port.eligibility == detection.Ignored || b.redirection.Path(record.String(), to) == redirection.Proxied {
				continue
			}
			if reason := b.whyUnbalanced(pod, port); reason != "" {
				all = append(all, callstats.UnbalancedPort{
					Caller:  callstats.Party{Namespace: pod.client.Namespace, Workload: pod.client.Workload},
					Service: port.service.String(),
					Port:    to.Port(),
					Reason:  reason,
					Marking: detection.MarkingOf(port.service),
				})
			}
		}
	}
	return callstats.SortUnbalanced(all)
}

// whyUnbalanced returns why a pod's connections to a port are not proxied, or "" if they are about to be.
func (b *BypassMonitor) whyUnbalanced(pod redirectedPod, port dialedPort) callstats.UnbalancedReason {
	switch {
	case pod.usesTLS:
		return callstats.UnbalancedTLS
	case port.eligibility == detection.ReportOnly:
		return callstats.UnbalancedService
	case !b.o.BalanceDetected:
		return callstats.UnbalancedDisabled
	case !pod.sidecar.FallsBack:
		return callstats.UnbalancedOldSidecar
	case !detection.HasChoice(port.service, port.port, b.o.Node):
		return callstats.UnbalancedOneEndpoint
	case !b.o.Detected.Has(detection.PortOf(port.service, port.port.Port), pod.client):
		return callstats.UnbalancedUnconfirmed
	}
	return ""
}
