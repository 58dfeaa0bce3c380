package kernel

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/agent/internal/detection"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// podDetection has the detected ports that the kernel proxies for one pod.
type podDetection struct {
	network uint64
	ports   []detection.Balanced
}

// detectionWatch follows the detections for [Redirection.Run].
type detectionWatch struct {
	updated <-chan struct{}
	clients map[detection.Client]struct{} // their ports may have changed
}

// followDetected makes the detected ports destinations, if they are load-balanced.
func (r *Redirection) followDetected(known *resources.Destinations) {
	if r.o.BalanceDetected {
		known.BalanceDetected(r.o.Detected.BalancesForAll)
		known.BalanceDetectedClients(r.o.Detected.BalancesForSome)
	}
}

// update reviews the detections of the changed Services, and appends the Services whose detections have changed. ports may
// be nil.
func (w *detectionWatch) update(ports *detection.Ports, changed []nodecache.Name) []nodecache.Name {
	if ports == nil {
		return changed
	}
	ports.Review(changed)
	var changes detection.Changes
	changes, w.updated = ports.TakeChanges()
	w.clients = changes.Clients
	for _, name := range changed {
		delete(changes.Services, name)
	}
	return slices.AppendSeq(changed, maps.Keys(changes.Services))
}

// writeDetected gives the kernel the detected ports of new pods and of the changed clients, or of all pods.
func (r *Redirection) writeDetected(changed map[detection.Client]struct{}, all bool) {
	stale := map[string]redirectedPod{}
	r.mu.Lock()
	maps.DeleteFunc(r.detected, func(name string, d podDetection) bool { return r.pods[name].network != d.network })
	for name, pod := range r.pods {
		_, isWritten := r.detected[name]
		_, hasChanged := changed[pod.client]
		_, hasLastingChanged := changed[pod.client.Lasting()]
		if all || hasChanged || hasLastingChanged || !isWritten {
			stale[name] = pod
		}
	}
	r.mu.Unlock()
	byClient := map[detection.Client][]detection.Balanced{}
	for name, pod := range stale {
		var ports []detection.Balanced
		if r.mayBalanceDetected(pod) {
			if _, ok := byClient[pod.client]; !ok {
				byClient[pod.client] = r.o.Detected.BalancedFor(pod.client, r.o.Node)
			}
			ports = byClient[pod.client]
		}
		r.setDetected(name, pod, ports)
	}
}

func (r *Redirection) mayBalanceDetected(pod redirectedPod) bool {
	return r.o.BalanceDetected && pod.sidecar.FallsBack
}

// setDetected replaces a pod's detected ports, and reports the new ones. The next sweep repeats a failed write.
func (r *Redirection) setDetected(name string, pod redirectedPod, ports []detection.Balanced) {
	var addrs []netip.AddrPort
	for _, p := range ports {
		addrs = append(addrs, p.Addrs...)
	}
	if err := r.redirector.SetDetected(pod.network, addrs); err != nil {
		r.log.Warn("failed to load-balance detected ports", "pod", name, "error", err)
	}
	r.mu.Lock()
	before, wasWritten := r.detected[name]
	r.detected[name] = podDetection{network: pod.network, ports: ports}
	r.mu.Unlock()
	if !wasWritten {
		r.changed.Notify()
	}
	for _, p := range ports {
		isKnown := slices.ContainsFunc(before.ports, func(q detection.Balanced) bool { return q.Port == p.Port })
		if !isKnown && r.o.ReportDetected != nil {
			r.o.ReportDetected(p.Port, pod.client.Lasting())
		}
	}
}

// waitForDetected blocks until the kernel has the detected ports of a new pod, so that its first connection is
// load-balanced.
func (r *Redirection) waitForDetected(name string, pod redirectedPod) {
	if r.mayBalanceDetected(pod) && r.o.Detected.HasClient(pod.client) {
		r.waitWhile(func() bool { return r.pods[name].network == pod.network && r.detected[name].network != pod.network })
	}
}

// DetectedPorts returns the ports that are load-balanced for a pod ("namespace/name") because its workload has spoken
// HTTP/2 to them.
func (r *Redirection) DetectedPorts(pod string) []detection.Balanced {
	if r == nil {
		return nil
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	if r.redirector == nil {
		return nil
	}
	return r.detected[pod].ports
}

// BalancesDetected reports whether an address is a detected port that is proxied for a pod ("namespace/name"), or an
// endpoint of such a port, to which the pod's sidecar connects.
func (r *Redirection) BalancesDetected(pod string, to netip.AddrPort) bool {
	if r == nil || !r.o.BalanceDetected {
		return false
	}
	balances := func(s *nodecache.ServiceView, port nodecache.ServicePort) bool {
		return len(s.ClusterIPs) > 0 && r.o.Detected.BalancesForSome(s, port) &&
			r.Path(pod, netip.AddrPortFrom(s.ClusterIPs[0], port.Port)) == redirection.Proxied
	}
	if s, port := servicePortAt(r.o.Directory, to); s != nil {
		return balances(s, port)
	}
	server, _ := r.o.Directory.PodViewAt(to.Addr())
	return slices.ContainsFunc(server.Endpoints, func(e nodecache.PodEndpoint) bool {
		s := r.o.Directory.Service(e.Service.Key())
		return s != nil && slices.ContainsFunc(s.Ports, func(port nodecache.ServicePort) bool {
			return hasTarget(s, port, to.Port()) && balances(s, port)
		})
	})
}

func hasTarget(s *nodecache.ServiceView, port nodecache.ServicePort, target uint16) bool {
	return slices.ContainsFunc(s.Slices, func(slice *nodecache.EndpointSlice) bool {
		found, ok := slice.Target(s.KubeService, port)
		return ok && found == target
	})
}

// servicePortAt returns the Service with a ClusterIP and port, or nil.
func servicePortAt(dir *nodecache.Directory, to netip.AddrPort) (*nodecache.ServiceView, nodecache.ServicePort) {
	name, _ := dir.ServiceAt(to.Addr())
	if service := dir.Service(name); service != nil {
		for _, port := range service.Ports {
			if port.Port == to.Port() {
				return service, port
			}
		}
	}
	return nil, nodecache.ServicePort{}
}
