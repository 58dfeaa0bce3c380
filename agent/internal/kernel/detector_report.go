package kernel

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/agent/internal/calls/workloads"
	"github.com/fingerpost/fingerpost/agent/internal/detection"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Unbalanced returns the unmarked Service ports to which this node's pods send HTTP/2 without load balancing, sorted.
func (b *BypassMonitor) Unbalanced() (all []callstats.UnbalancedPort) {
	ports := dialedPorts{}
	b.eachFlow(func(pod redirectedPod, record *kube.Record, to flowDestination) {
		if port, ok := b.unbalancedPort(ports, pod, record, to.clusterIP); ok {
			all = append(all, port)
		}
	})
	return callstats.SortUnbalanced(all)
}

// Problems returns a problem for each pod and destination with HTTP/2 traffic that is not load-balanced.
func (b *BypassMonitor) Problems() (all []diagnosis.Problem) {
	ports := dialedPorts{}
	b.eachFlow(func(pod redirectedPod, record *kube.Record, to flowDestination) {
		subject := workloads.SubjectOf(&record.Pod)
		if port, ok := b.unbalancedPort(ports, pod, record, to.clusterIP); ok {
			all = append(all, port.Problem().For(subject))
		}
		if service := b.o.Directory.Service(to.headless); service != nil && service.Headless {
			all = append(all, headlessProblem(service).To(service.String()).For(subject))
		}
	})
	return all
}

func headlessProblem(service *nodecache.ServiceView) diagnosis.Problem {
	if !service.BalancesPods {
		return diagnosis.HeadlessService.Raise("HTTP/2 connections go to the pods of headless Service %s, "+
			"and the sidecar does not parse their calls", service)
	}
	p := diagnosis.HeadlessService.Raise("the sidecar does not parse some HTTP/2 connections to headless Service %s, "+
		"although it has opted in", service)
	return p.Advising("check that the Service marks their port as gRPC; " +
		"restart the client if they predate the annotation, or were opened while a pod or the agent was down")
}

// Headless returns the HTTP/2 traffic to headless Services that this node's sidecars do not parse, sorted.
func (b *BypassMonitor) Headless() (all []callstats.HeadlessFlow) {
	b.eachFlow(func(_ redirectedPod, record *kube.Record, to flowDestination) {
		if to.callee.Workload != "" {
			all = append(all, callstats.HeadlessFlow{Caller: partyOf(&record.Pod), Callee: to.callee, Service: to.headless.String()})
		}
	})
	slices.SortFunc(all, func(a, b callstats.HeadlessFlow) int {
		return cmp.Or(cmp.Compare(a.Caller.String(), b.Caller.String()), cmp.Compare(a.Callee.String(), b.Callee.String()),
			cmp.Compare(a.Service, b.Service))
	})
	return slices.Compact(all)
}

// eachFlow visits the recent HTTP/2 traffic of the running pods.
func (b *BypassMonitor) eachFlow(visit func(redirectedPod, *kube.Record, flowDestination)) {
	if b == nil {
		return
	}
	flows := b.report.Load().flows
	_, pods := b.redirection.activePods()
	for _, pod := range pods {
		record := b.o.Store.WithUID(pod.uid)
		if record == nil || hasExited(record) {
			continue
		}
		for to := range flows[pod.network] {
			visit(pod, record, to)
		}
	}
}

// unbalancedPort returns the unmarked port at an address, unless the pod's connections to it are or will be proxied.
func (b *BypassMonitor) unbalancedPort(
	ports dialedPorts, pod redirectedPod, record *kube.Record, to netip.AddrPort,
) (_ callstats.UnbalancedPort, ok bool) {
	port := ports.at(b.o.Directory, to)
	if port.eligibility == detection.Ignored || b.redirection.Path(record.String(), to) == redirection.Proxied {
		return callstats.UnbalancedPort{}, false
	}
	reason := b.whyUnbalanced(pod, port)
	return callstats.UnbalancedPort{
		Caller:  callstats.Party{Namespace: pod.client.Namespace, Workload: pod.client.Workload},
		Service: port.service.String(),
		Port:    to.Port(),
		Reason:  reason,
		Marking: detection.MarkingOf(port.service),
	}, reason != ""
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
	case !detection.HasChoice(port.service, port.port, b.o.Node):
		return callstats.UnbalancedOneEndpoint
	case !b.o.Detected.Has(detection.PortOf(port.service, port.port.Port), pod.client):
		return callstats.UnbalancedUnconfirmed
	}
	return ""
}
