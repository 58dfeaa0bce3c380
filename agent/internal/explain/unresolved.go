//go:build linux

package explain

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// explainUnresolved returns why the authority does not resolve, and suggests the closest name. detail is the part of
// the cause that to.Reason lacks, to be appended to a message with that reason.
func (c *call) explainUnresolved(to *resources.Resolution) (p problem, detail phrase) {
	host, port, _ := strings.Cut(c.Authority, ":")
	reason := relayed(to.Reason)
	var scheme phrase // without it, a proxyless client would use DNS, and lose its load balancing
	if c.proxyless {
		scheme = "xds:///"
	}
	if s := c.Directory.Service(to.Service); s != nil {
		if s.External != "" {
			return problem{reason, c.adviseAlias(s, port)}, ""
		}
		p = problem{c.addDefaultPort(reason), adviseAnyPort(scheme+about(s.Namespace, host), s)}
		if c.dialsDefaultPort() {
			detail = "; " + p.cause
		}
		return p, detail
	}
	if c.isOutside() {
		return problem{reason, do("dial it directly: the sidecar's own port only routes to Services and pods")}, ""
	}
	closest, name := closestHost(host, c.namespace, c.Directory.ServiceNames())
	s := c.Directory.Service(name)
	if s == nil {
		return problem{reason, do("correct the name; it is resolved like a DNS name in the calling pod")}, ""
	}
	meant := about(name.Namespace, closest)
	if s.External != "" {
		detail = phrasef("; did you mean the alias %s?", meant)
		return problem{reason + detail, c.adviseAlias(s, port)}, detail
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil && port != "" {
		p = problem{phrasef("%q is not a port number", plain(port)), adviseAnyPort(scheme+meant, s)}
		if i := slices.IndexFunc(s.Ports, func(p nodecache.ServicePort) bool { return p.Name == port }); i >= 0 {
			p.cause += phrasef("; port %s of Service %s is %d", plain(port), name, s.Ports[i].Port)
			p.advice = do("dial %s:%d", scheme+meant, s.Ports[i].Port)
		}
		return p, "; " + p.cause
	}
	meant = withClosestPort(meant, port, s)
	detail = phrasef("; did you mean %s?", meant)
	return problem{reason + detail, do("dial %s", scheme+meant)}, detail
}

// adviseAlias returns what to dial instead of an ExternalName Service. It follows aliases of aliases.
func (c *call) adviseAlias(alias *nodecache.ServiceView, port string) advice {
	seen := map[nodecache.Name]bool{}
	for !seen[alias.Key()] {
		seen[alias.Key()] = true
		host := about(alias.Namespace, alias.External)
		labels := c.clusterLabels(alias.External)
		if len(labels) == 0 {
			return do("dial %s directly: the sidecar's own port and xds:/// only reach Services and pods", host)
		}
		if len(labels) != 2 {
			return do("dial the name behind the alias: %s", withPort(host, port))
		}
		name := nodecache.Name{Namespace: labels[1], Name: labels[0]}
		target := c.Directory.Service(name)
		if target == nil {
			return do("correct the externalName of Service %s: Service %s does not exist", alias.Key(), name)
		}
		if target.External == "" {
			host = about(target.Namespace, target.Name+"."+target.Namespace)
			return do("dial the Service behind the alias: %s", withClosestPort(host, port, target))
		}
		alias = target
	}
	return do("correct the externalName of Service %s, which leads back to itself", alias.Key())
}

// clusterLabels returns the labels of a DNS name that precede the domain of Services, or nil for an external name.
func (c *call) clusterLabels(host string) []string {
	name, isInCluster := strings.CutSuffix(strings.ToLower(host), ".svc."+cmp.Or(c.ClusterDomain, "cluster.local"))
	if !isInCluster {
		return nil
	}
	return strings.Split(name, ".")
}

func adviseAnyPort(host phrase, s *nodecache.ServiceView) advice {
	switch {
	case len(s.Ports) > 0:
		return do("dial %s", withPorts(host, s))
	case s.Headless:
		return do("dial %s with the number of a port that its pods listen on", host)
	}
	return do("add a TCP port to Service %s", s.Key())
}

// withClosestPort returns host with the dialed port if the Service has that port or declares none, and otherwise with the
// Service's ports.
func withClosestPort(host phrase, dialed string, s *nodecache.ServiceView) phrase {
	isDialed := func(p nodecache.ServicePort) bool { return strconv.Itoa(int(p.Port)) == dialed }
	if len(s.Ports) > 0 && !slices.ContainsFunc(s.Ports, isDialed) {
		return withPorts(host, s)
	}
	return withPort(host, dialed)
}

// withPort returns host:port, or host if port is empty.
func withPort(host phrase, port string) phrase {
	if port == "" {
		return host
	}
	return host + ":" + plain(port)
}

// withPorts lists host:port for each port of a Service, as alternatives.
func withPorts(host phrase, s *nodecache.ServiceView) phrase {
	return join(each(s.Ports, func(p nodecache.ServicePort) phrase { return phrasef("%s:%d", host, p.Port) }), " or ")
}
