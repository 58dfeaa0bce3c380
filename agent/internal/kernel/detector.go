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

// detect adds the ports with a handshake to the detected ports, and returns the updated flows of the pods.
func (b *BypassResetter) detect(sightings []bypass.Sighting, pods []redirectedPod, before http2Flows) http2Flows {
	now, flows, ports := time.Now(), http2Flows{}, dialedPorts{}
	for _, pod := range pods {
		flows[pod.network] = map[netip.AddrPort]time.Time{}
		for to, last := range before[pod.network] {
			if now.Sub(last) < reportFlowsFor {
				flows[pod.network][to] = last
			}
		}
	}
	for _, s := range sightings {
		port := ports.at(b.o.Directory, s.Dialed)
		if port.eligibility == detection.Ignored {
			continue
		}
		if s.Handshake && b.o.Detected.Add(detection.PortOf(port.service, s.Dialed.Port())) {
			b.log.Info("detected HTTP/2 on an unmarked port", "service", port.service.String(), "port", s.Dialed.Port())
		}
		if own := flows[s.Network]; own != nil && (len(own) < maxFlowsPerPod || !own[s.Dialed].IsZero()) {
			own[s.Dialed] = now
		}
	}
	return flows
}

// dialedPorts caches the Service ports at addresses, for one scan or request.
type dialedPorts map[netip.AddrPort]dialedPort

type dialedPort struct {
	service     *nodecache.ServiceView // may be nil for [detection.Ignored]
	eligibility detection.Eligibility
}

func (ports dialedPorts) at(dir *nodecache.Directory, to netip.AddrPort) dialedPort {
	p, ok := ports[to]
	if !ok {
		if service, port := servicePortAt(dir, to); service != nil {
			p = dialedPort{service, detection.EligibilityOf(dir, service, port)}
		}
		ports[to] = p
	}
	return p
}
