package kernel

import (
	"net/netip"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/detection"
	"github.com/fingerpost/fingerpost/agent/internal/kernel/bypass"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// reportFlowsFor is how long an unbalanced port is reported after a pod has last used it.
	reportFlowsFor = 10 * time.Minute
	maxFlowsPerPod = 32
	// reportLeftoversFor replaces reportFlowsFor for a headless Service that has opted in, whose connections are being reset.
	reportLeftoversFor = 20 * time.Second
)

// http2Flows has the time of each pod's last HTTP/2 traffic to unmarked Service ports and headless Services, by network
// namespace cookie and destination. It is immutable.
type http2Flows map[uint64]map[flowDestination]time.Time

// flowDestination has a ClusterIP, or a headless Service with the workload of the dialed pods.
type flowDestination struct {
	clusterIP netip.AddrPort
	headless  nodecache.Name
	callee    callstats.Party
}

func (f http2Flows) add(network uint64, to flowDestination, now time.Time) {
	own := f[network]
	if len(own) < maxFlowsPerPod || !own[to].IsZero() {
		own[to] = now
	}
}

// detect adds or renews the detections of the sightings with a handshake, and returns the updated flows of the pods.
func (b *BypassMonitor) detect(sightings []bypass.Sighting, pods []redirectedPod, before http2Flows) http2Flows {
	now, flows, ports := time.Now(), http2Flows{}, dialedPorts{}
	byNetwork := map[uint64]redirectedPod{}
	for _, pod := range pods {
		byNetwork[pod.network] = pod
		flows[pod.network] = map[flowDestination]time.Time{}
		for to, last := range before[pod.network] {
			if now.Sub(last) < reportLeftoversFor || now.Sub(last) < reportFlowsFor && !b.o.Directory.BalancesPods(to.headless) {
				flows[pod.network][to] = last
			}
		}
	}
	for _, s := range sightings {
		pod, isRedirected := byNetwork[s.Network]
		if !isRedirected {
			continue
		}
		if service, isHeadless := detection.HeadlessServiceAt(b.o.Directory, s.Dialed); isHeadless {
			flows.add(s.Network, flowDestination{headless: service, callee: b.workloadAt(s.Dialed.Addr())}, now)
			if s.Handshake {
				b.redirection.noteHandshake(s)
			}
		}
		port := ports.at(b.o.Directory, s.Dialed)
		if port.eligibility == detection.Ignored {
			continue
		}
		detected := detection.Detection{Port: detection.PortOf(port.service, s.Dialed.Port()), Client: pod.client.Lasting()}
		if s.Handshake && !pod.usesTLS && b.o.Detected.Add(detected) {
			b.log.Info("detected HTTP/2 on an unmarked port",
				"service", port.service.String(), "port", s.Dialed.Port(), "client", detected.Client.String())
		}
		flows.add(s.Network, flowDestination{clusterIP: s.Dialed}, now)
	}
	return flows
}

func (b *BypassMonitor) workloadAt(addr netip.Addr) callstats.Party {
	if r := b.o.Store.At(addr); r != nil {
		return partyOf(&r.Pod)
	}
	return callstats.Party{}
}

func partyOf(pod *nodecache.Pod) callstats.Party {
	return callstats.Party{Namespace: pod.Namespace, Workload: format.Manager(pod.Common).String()}.Stable()
}

// dialedPorts caches the Service ports at addresses, for one scan or request.
type dialedPorts map[netip.AddrPort]dialedPort

type dialedPort struct {
	service     *nodecache.ServiceView // may be nil for [detection.Ignored]
	port        nodecache.ServicePort
	eligibility detection.Eligibility
}

func (ports dialedPorts) at(dir *nodecache.Directory, to netip.AddrPort) dialedPort {
	p, ok := ports[to]
	if !ok {
		if service, port := servicePortAt(dir, to); service != nil {
			p = dialedPort{service, port, detection.EligibilityOf(dir, service, port)}
		}
		ports[to] = p
	}
	return p
}
