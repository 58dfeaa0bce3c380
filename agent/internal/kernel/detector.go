package kernel

import (
	"net/netip"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/bypass"
	"github.com/fingerpost/fingerpost/agent/internal/detection"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// reportFlowsFor is how long an unbalanced port is reported after a pod has last used it.
	reportFlowsFor = 10 * time.Minute
	maxFlowsPerPod = 32
)

// http2Flows has the time of each pod's last HTTP/2 traffic to unmarked Service ports, by network namespace cookie and
// destination. It is immutable.
type http2Flows map[uint64]map[netip.AddrPort]time.Time

// detect adds or renews the detections of the sightings with a handshake, and returns the updated flows of the pods.
func (b *BypassMonitor) detect(sightings []bypass.Sighting, pods []redirectedPod, before http2Flows) http2Flows {
	now, flows, ports := time.Now(), http2Flows{}, dialedPorts{}
	byNetwork := map[uint64]redirectedPod{}
	for _, pod := range pods {
		byNetwork[pod.network] = pod
		flows[pod.network] = map[netip.AddrPort]time.Time{}
		for to, last := range before[pod.network] {
			if now.Sub(last) < reportFlowsFor {
				flows[pod.network][to] = last
			}
		}
	}
	for _, s := range sightings {
		pod, isRedirected := byNetwork[s.Network]
		port := ports.at(b.o.Directory, s.Dialed)
		if !isRedirected || port.eligibility == detection.Ignored {
			continue
		}
		detected := detection.Detection{Port: detection.PortOf(port.service, s.Dialed.Port()), Client: pod.client}
		if s.Handshake && !pod.usesTLS && b.o.Detected.Add(detected) {
			b.log.Info("detected HTTP/2 on an unmarked port",
				"service", port.service.String(), "port", s.Dialed.Port(), "client", pod.client.String())
		}
		if own := flows[s.Network]; len(own) < maxFlowsPerPod || !own[s.Dialed].IsZero() {
			own[s.Dialed] = now
		}
	}
	return flows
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
