package detection

import (
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Eligibility is what may follow from HTTP/2 on a Service port.
type Eligibility uint8

// The values of [Eligibility].
const (
	// Ignored ports are marked, excluded or declared as another protocol, or their clients must stay with one pod.
	Ignored Eligibility = iota
	// ReportOnly ports have working connections that could fail through a sidecar.
	ReportOnly
	Balanceable
)

// EligibilityOf returns the eligibility of a Service port.
func EligibilityOf(dir *nodecache.Directory, s *nodecache.ServiceView, port nodecache.ServicePort) Eligibility {
	if !isDetectable(port) || s.HasAffinity() {
		return Ignored
	}
	result := Balanceable
	if s.Global || hasRouteForAllPorts(dir, s.Key()) {
		result = ReportOnly
	}
	for i := range s.Endpoints {
		e := &s.Endpoints[i]
		pod := e.Pod
		if e.Endpoint.Pod == "" {
			pod, _ = dir.PodViewAt(e.Addr)
		}
		switch target, ok := e.Slice.Target(s.Front, port); {
		case !ok || pod.Pod == nil:
		case pod.Excludes(target) || pod.DeclaresOtherProtocol(target):
			return Ignored
		case e.State == nodecache.Absent:
		case !IsUnmarked(dir, pod, target):
			return Ignored
		case pod.RefusesPlaintext(target) || pod.RequiresHTTP(target):
			result = ReportOnly
		}
	}
	return result
}

// hasRouteForAllPorts reports whether a route would start to apply to any port that is redirected.
func hasRouteForAllPorts(dir *nodecache.Directory, service nodecache.Name) bool {
	return slices.ContainsFunc(dir.RoutesOf(service), func(r *nodecache.Route) bool {
		return slices.ContainsFunc(r.Parents, func(p nodecache.RouteParent) bool {
			return p.IsService() && p.Name == service && p.Port == 0 && p.Section == ""
		})
	})
}

// isDetectable reports whether a Service leaves the protocol of its port open.
func isDetectable(port nodecache.ServicePort) bool {
	return !port.IsGRPC() && !port.DeclaresOtherProtocol() && !NamesOtherProtocol(port)
}

// otherProtocols are words in port names that indicate a protocol other than plaintext gRPC.
var otherProtocols = []string{
	"amqp", "dns", "http", "https", "kafka", "memcached", "metrics", "mongo", "mongodb", "mysql", "postgres",
	"postgresql", "redis", "tls",
}

// NamesOtherProtocol reports whether a port has a name such as tcp-redis or metrics.
func NamesOtherProtocol(port nodecache.ServicePort) bool {
	return slices.ContainsFunc(strings.Split(port.Name, "-"), func(w string) bool { return slices.Contains(otherProtocols, w) })
}

// IsUnmarked reports whether the agent knows nothing about the protocol of a pod's port, and will not query it.
func IsUnmarked(dir *nodecache.Directory, pod nodecache.PodView, port uint16) bool {
	isDeclared := slices.ContainsFunc(pod.Declared, func(d nodecache.Declared) bool { return d.Port == port })
	if port == mtls.Port || isDeclared || pod.IsMarked(port) || pod.Excludes(port) ||
		pod.AllowsQueries() && slices.Contains(pod.TentativePorts(), port) {
		return false
	}
	info := dir.CollectResult(pod.Owner).Info
	return info == nil || !slices.ContainsFunc(info.For(pod.Pod), func(p nodecache.PortInfo) bool { return p.Port == port })
}
