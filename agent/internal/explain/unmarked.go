//go:build linux

package explain

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	"github.com/fingerpost/fingerpost/agent/internal/detection"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/internal/text/shell"
	"github.com/fingerpost/fingerpost/nodecache"
)

// unmarkedPortAt returns the port of a Service or pod at an address, and whether it is unmarked. It prefers to mark the
// Service, which restarts no pod.
func unmarkedPortAt(dir *nodecache.Directory, to netip.AddrPort) (UnmarkedPort, bool) {
	if name, ok := dir.ServiceAt(to.Addr()); ok {
		return unmarkedServicePort(dir, name, func(_ *nodecache.ServiceEndpoint, port, _ uint16) bool {
			return port == to.Port()
		})
	}
	pod, ok := dir.PodViewAt(to.Addr())
	if !ok || !detection.IsUnmarked(dir, pod, to.Port()) {
		return UnmarkedPort{}, false
	}
	for _, e := range pod.Endpoints {
		isPort := func(e *nodecache.ServiceEndpoint, _, target uint16) bool {
			return e.Endpoint.Pod == pod.UID && target == to.Port()
		}
		if p, ok := unmarkedServicePort(dir, e.Service.Key(), isPort); ok {
			return p, true
		}
	}
	return unmarkedPodPort(pod, to.Port()), true
}

// unmarkedServicePort returns the first port of a Service that matches for an endpoint with a pod, and whether that
// pod's target port is unmarked.
func unmarkedServicePort(
	dir *nodecache.Directory, name nodecache.Name, matches func(e *nodecache.ServiceEndpoint, port, target uint16) bool,
) (UnmarkedPort, bool) {
	s := dir.Service(name)
	if s == nil {
		return UnmarkedPort{}, false
	}
	for _, port := range s.Ports {
		for i := range s.Endpoints {
			e := &s.Endpoints[i]
			target, ok := e.Slice.Target(s.KubeService, port)
			if !ok || e.Pod.Pod == nil || !matches(e, port.Port, target) {
				continue
			}
			marking := detection.MarkingOf(s)
			p := UnmarkedPort{Namespace: name.Namespace, Object: "service/" + name.Name, Port: port.Port}
			p.Command, p.Warning = marking.Command(s.String(), p.Port), marking.Warning
			p.isLikelyOther = e.Pod.DeclaresOtherProtocol(target) || detection.NamesOtherProtocol(port)
			return p, detection.IsUnmarked(dir, e.Pod, target)
		}
	}
	return UnmarkedPort{}, false
}

// unmarkedPodPort describes a port that no Service targets. Its command keeps the ports that are already annotated.
func unmarkedPodPort(pod nodecache.PodView, port uint16) UnmarkedPort {
	var ports []string
	for _, h := range pod.Hints {
		if h.Why == nodecache.WhyAnnotation {
			ports = append(ports, strconv.Itoa(int(h.Port)))
		}
	}
	value := strings.Join(append(ports, strconv.Itoa(int(port))), ",")
	patch := fmt.Sprintf(`{"metadata":{"annotations":{%q:%q}}}`, annotations.GRPCPort, value)
	p := UnmarkedPort{Namespace: pod.Namespace, Object: "pod/" + pod.Name, Port: port}
	if target := format.RolloutTarget(format.Manager(pod.Common)); target != "" {
		p.Object, patch = target, `{"spec":{"template":`+patch+`}}`
	}
	p.Command = shell.Command("kubectl -n %s patch %s -p %s", p.Namespace, p.Object, patch)
	p.Warning = detection.MarkingWarning(pod.TLS != nodecache.TLSDisabled)
	return p
}

// addDetected says that a call is load-balanced only because HTTP/2 was detected. Nobody asked for that, so the short form
// shows it.
func (c *call) addDetected(to netip.AddrPort) {
	name, isService := c.Directory.ServiceAt(to.Addr())
	if !isService || !c.Redirection.BalancesDetected(c.From, to) {
		return
	}
	p := detectedPortOf(detection.Port{Namespace: name.Namespace, Service: name.Name, Port: to.Port()})
	c.add(aboutDetected, "%s is not marked as gRPC, and is load-balanced because HTTP/2 was detected; "+
		"if its server keeps sessions in memory, opt out: %s", about(p.Namespace, p.String()), about(p.Namespace, p.OptOut))
}

// detectedPorts returns the detected ports that are load-balanced for a pod ("namespace/name").
func (e *Explainer) detectedPorts(id string) (ports []DetectedPort) {
	for _, b := range e.Redirection.DetectedPorts(id) {
		ports = append(ports, detectedPortOf(b.Port))
	}
	return ports
}

func detectedPortOf(p detection.Port) DetectedPort {
	return DetectedPort{Namespace: p.Namespace, Service: p.Service, Port: p.Port, OptOut: p.OptOutCommand()}
}
