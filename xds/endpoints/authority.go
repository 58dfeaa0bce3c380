package endpoints

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
)

// HasCluster reports whether a gRPC service gets a cluster. Infrastructure services that every pod serves, such as
// health checks, do not.
func HasCluster(service string) bool {
	return !nodecache.IsInfrastructure(service) && clustername.IsServiceName(service)
}

// SplitAuthority returns the lowercase host without a trailing dot, and the port, which is empty or a colon followed by
// digits. It mirrors the route table's Lua code.
func SplitAuthority(authority string) (host, port string) {
	host = strings.ToLower(authority)
	if i := strings.LastIndexByte(host, ':'); i >= 0 && i < len(host)-1 && strings.Trim(host[i+1:], "0123456789") == "" {
		host, port = host[:i], host[i:]
	}
	return strings.TrimSuffix(host, "."), port
}

// parsePort parses a port returned by [SplitAuthority]. It returns 0 if there is no port.
func parsePort(port string) (uint16, error) {
	if port == "" {
		return 0, nil
	}
	n, err := strconv.ParseUint(port[1:], 10, 16)
	if err != nil || n == 0 {
		return 0, fmt.Errorf("invalid port %s", port[1:])
	}
	return uint16(n), nil
}

// IsLoopback reports whether an authority's host is the loopback host. Such a call is addressed only by its gRPC
// service name.
func IsLoopback(host string) bool {
	return host == "127.0.0.1" || host == "localhost" || host == "[::1]"
}

// CanonicalAuthority returns the authority service.namespace:port. Clients that preload all clusters have a Service
// port's clusters only under this authority.
func CanonicalAuthority(service nodecache.Name, port uint16) string {
	return fmt.Sprintf("%s.%s:%d", service.Name, service.Namespace, port)
}

// Canonicalize returns the canonical authority for a host and port from [SplitAuthority], relative to the caller's
// namespace. It mirrors the route table's Lua code.
func Canonicalize(clusterDomain, namespace, host, port string) string {
	long, ok := strings.CutSuffix(host, ".svc")
	if !ok {
		long, ok = strings.CutSuffix(host, ".svc."+clusterDomain)
	}
	if service, ns, two := strings.Cut(long, "."); ok && two && service != "" && ns != "" && !strings.Contains(ns, ".") {
		host = long
	}
	if !strings.Contains(host, ".") {
		host += "." + namespace
	}
	if port == "" {
		port = ":80"
	}
	return host + port
}

// ParseCanonicalAuthority is the inverse of [CanonicalAuthority].
func ParseCanonicalAuthority(authority string) (nodecache.Name, uint16, bool) {
	host, port, _ := strings.Cut(authority, ":")
	n, err := strconv.ParseUint(port, 10, 16)
	service, namespace, ok := strings.Cut(host, ".")
	if err != nil || n == 0 || !ok || !clustername.IsDNSLabel(service) || !clustername.IsDNSLabel(namespace) {
		return nodecache.Name{}, 0, false
	}
	return nodecache.Name{Namespace: namespace, Name: service}, uint16(n), true
}

// dnsName is a name under svc.DOMAIN in the cluster DNS.
type dnsName struct {
	service nodecache.Name
	pod     string // hostname of a headless Service's pod; empty for the Service itself
}

// searchDNS returns the names that a pod in the namespace would look up for a host, in order. It applies the DNS search
// list (NAMESPACE.svc.DOMAIN, svc.DOMAIN, DOMAIN), and tries the host itself first if it has at least five dots
// (ndots:5).
func searchDNS(clusterDomain, namespace, host string) []dnsName {
	full := []string{host + "." + namespace + ".svc." + clusterDomain, host + ".svc." + clusterDomain, host + "." + clusterDomain, host}
	if strings.Count(host, ".") >= 5 {
		full = append(full[3:], full[:3]...)
	}
	var names []dnsName
	for _, name := range full {
		rest, ok := strings.CutSuffix(name, ".svc."+clusterDomain)
		labels := strings.Split(rest, ".")
		if !ok || slices.ContainsFunc(labels, func(l string) bool { return !clustername.IsDNSLabel(l) }) {
			continue
		}
		switch len(labels) {
		case 2:
			names = append(names, dnsName{service: nodecache.Name{Namespace: labels[1], Name: labels[0]}})
		case 3:
			names = append(names, dnsName{service: nodecache.Name{Namespace: labels[2], Name: labels[1]}, pod: labels[0]})
		}
	}
	return names
}

// NamedServices returns the Services that an authority can name for a caller in the namespace, whether or not they exist.
func NamedServices(clusterDomain, namespace, authority string) (services []nodecache.Name) {
	host, _ := SplitAuthority(authority)
	for _, name := range searchDNS(clusterDomain, namespace, host) {
		if name.pod == "" {
			services = append(services, name.service)
		}
	}
	return services
}

// PossibleService returns the Service and port that the authority would refer to if the Service existed. The port
// defaults to 80. It returns false if no Service can have that name.
func PossibleService(clusterDomain, namespace, authority string) (service nodecache.Name, port uint16, ok bool) {
	host, portText := SplitAuthority(authority)
	port, err := parsePort(portText)
	if err != nil {
		return service, 0, false
	}
	if port == 0 {
		port = 80
	}
	for _, name := range searchDNS(clusterDomain, namespace, host) {
		if name.pod == "" {
			return name.service, port, true
		}
	}
	return service, 0, false
}

// DefaultPort returns the port for an authority without one: 80 as in HTTP, or the Service's first port if it has no
// port 80.
func DefaultPort(s *nodecache.KubeService) uint16 {
	if len(s.Ports) == 0 || slices.ContainsFunc(s.Ports, func(p nodecache.ServicePort) bool { return p.Port == 80 }) {
		return 80
	}
	return s.Ports[0].Port
}

// PortOf looks up a port of s, which may be nil. A headless Service without ports accepts every port. An ExternalName
// Service has no ports, because calls must not follow its external name (Kubernetes CVE-2021-25740).
func PortOf(s *nodecache.KubeService, port uint16) (nodecache.ServicePort, bool) {
	if s == nil || s.External != "" {
		return nodecache.ServicePort{}, false
	}
	if s.Headless && len(s.Ports) == 0 {
		return nodecache.ServicePort{Port: port}, true
	}
	for _, p := range s.Ports {
		if p.Port == port {
			return p, true
		}
	}
	return nodecache.ServicePort{}, false
}

// Authorities returns the lowercase authorities by which callers in the namespace can address the Service port.
func Authorities(clusterDomain, namespace string, s *nodecache.KubeService, port nodecache.ServicePort) []string {
	long := s.Name + "." + s.Namespace
	names := []string{long, long + ".svc", long + ".svc." + clusterDomain}
	if s.Namespace == namespace {
		names = append(names, s.Name)
	}
	for _, n := range slices.Clone(names) {
		names = append(names, n+".")
	}
	// localhost always refers to the caller, never to a Service with that name.
	names = slices.DeleteFunc(names, func(n string) bool { return strings.TrimSuffix(n, ".") == "localhost" })
	for _, ip := range s.ClusterIPs {
		if !ip.IsLoopback() {
			names = append(names, ip.String())
		}
	}
	var authorities []string
	for _, n := range names {
		with := net.JoinHostPort(n, strconv.Itoa(int(port.Port)))
		if DefaultPort(s) == port.Port {
			authorities = append(authorities, strings.TrimSuffix(with, ":"+strconv.Itoa(int(port.Port))))
		}
		authorities = append(authorities, with)
	}
	return authorities
}
