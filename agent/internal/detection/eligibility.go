package detection

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/callstats"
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
	if !isDetectable(port) || s.ClientIP {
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
		switch target, ok := e.Slice.Target(s.KubeService, port); {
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

// MarkingOf returns how to mark a port of a Service as gRPC.
func MarkingOf(s *nodecache.ServiceView) callstats.Marking {
	protocol, hasTLS := "grpc", len(s.Endpoints) > 0
	for i := range s.Endpoints {
		pod := s.Endpoints[i].Pod
		hasTLS = hasTLS && pod.Pod != nil && pod.TLS != nodecache.TLSDisabled
		if pod.Pod != nil && !pod.AllowsQueries() {
			protocol = "kubernetes.io/h2c" // the marker must also rule out TLS
		}
	}
	return callstats.Marking{AppProtocol: protocol, Warning: MarkingWarning(hasTLS)}
}

// MarkingWarning returns which calls can fail once a port is marked, depending on whether all its servers have mTLS.
func MarkingWarning(hasTLS bool) string {
	if hasTLS {
		return "AuthorizationPolicies then treat the port as gRPC, so check their rules first"
	}
	return "calls from strict pods then fail, unless you enable mTLS on the server first"
}

// OptOutCommand returns the shell command that ends the detection of a port.
func (p Port) OptOutCommand() string {
	return callstats.Marking{AppProtocol: "tcp"}.Command(p.ServiceName().String(), p.Port)
}

// HeadlessServiceAt returns the headless Service that leads clients to a pod's address and port. If there are several,
// it returns the first by name.
func HeadlessServiceAt(dir *nodecache.Directory, to netip.AddrPort) (_ nodecache.Name, found bool) {
	pod, _ := dir.PodViewAt(to.Addr())
	var listing, others []nodecache.Name
	for _, e := range pod.Endpoints {
		switch {
		case !e.Service.Headless:
		case e.Service.HasPort(to.Port()):
			listing = append(listing, e.Service.Key())
		default: // DNS returns the pod's address for any port
			others = append(others, e.Service.Key())
		}
	}
	byName := func(a, b nodecache.Name) int { return strings.Compare(a.String(), b.String()) }
	switch {
	case len(listing) > 0:
		return slices.MinFunc(listing, byName), true
	case len(others) > 0:
		return slices.MinFunc(others, byName), true
	}
	return nodecache.Name{}, false
}
