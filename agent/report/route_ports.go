package report

import (
	"fmt"
	"slices"
	"strings"

	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/resources"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
)

// bypassTexts has the cause and the remedy of each bypass.
var bypassTexts = map[routetable.Bypass]struct{ cause, remedy string }{
	routetable.ExternalName: {
		cause:  "the Service is an ExternalName",
		remedy: "attach the route to a Service with a ClusterIP",
	},
	routetable.UnmarkedPort: {
		cause:  "the protocol is not marked as HTTP or gRPC",
		remedy: "add the port to parentRefs, or set its appProtocol to http or grpc",
	},
	routetable.ExcludedPort: {
		cause:  "a pod excludes the port from redirection",
		remedy: "remove the port from the annotation " + annotations.ExcludePorts,
	},
	routetable.ServesTLS: {
		cause:  "a pod serves its own TLS",
		remedy: "attach the route to a plaintext port",
	},
	routetable.MarkedTLS: {
		cause:  "the name or appProtocol implies TLS",
		remedy: "attach the route to a plaintext port, or set appProtocol to http or grpc if this is one",
	},
	routetable.HeadlessWithoutOptIn: {
		cause:  "the Service is headless, and has not opted in",
		remedy: "give it a selector and the annotation " + annotations.BalanceHeadless + "=true, or use a Service with a ClusterIP",
	},
	routetable.HeadlessWithoutGRPC: {
		cause: "the Service is headless, and the protocol is not gRPC",
		remedy: "use a Service with a ClusterIP, or mark the port as gRPC and set the annotation " +
			annotations.BalanceHeadless + "=true",
	},
	routetable.HeadlessOnHostNetwork: {
		cause:  "the Service is headless, and its pods use hostNetwork",
		remedy: "use a Service with a ClusterIP",
	},
}

// portCoverage tells on which of a parent's ports a route applies.
type portCoverage struct {
	service nodecache.Name
	applies bool // on at least one port

	lost   []uint16         // the ports that routes of another kind have taken
	lostTo *nodecache.Route // the first of those routes by name

	bypassed []bypassedPorts // in the order of their first port
}

// bypassedPorts are the ports whose connections skip a route for the same cause.
type bypassedPorts struct {
	bypass routetable.Bypass
	ports  []uint16
}

// coverageOf returns what the data path does with a route on the ports to which it is attached.
func coverageOf(r *nodecache.Route, v *nodecache.ServiceView, ports []nodecache.ServicePort, dir resources.Services) portCoverage {
	c := portCoverage{service: v.Key()}
	routes := dir.RoutesOf(v.Key())
	bypasses := endpoints.NewResolver(dir, "", "").RouteBypasses(v, routes)
	for _, port := range ports {
		table := routetable.New(r.Namespace, v.Key(), port, routes)
		isLost := slices.ContainsFunc(table.Conflicted, func(o *nodecache.Route) bool { return o.UID == r.UID })
		switch bypass := bypasses[port.Port]; {
		case isLost:
			c.addLost(port.Port, table)
		case bypass != routetable.NoBypass:
			c.addBypassed(port.Port, bypass)
		default:
			c.applies = true
		}
	}
	return c
}

func (c *portCoverage) addLost(port uint16, table routetable.Table) {
	c.lost = append(c.lost, port)
	for _, e := range table.Entries {
		if c.lostTo == nil || e.Route.Key().String() < c.lostTo.Key().String() {
			c.lostTo = e.Route
		}
	}
}

func (c *portCoverage) addBypassed(port uint16, bypass routetable.Bypass) {
	i := slices.IndexFunc(c.bypassed, func(b bypassedPorts) bool { return b.bypass == bypass })
	if i < 0 {
		i = len(c.bypassed)
		c.bypassed = append(c.bypassed, bypassedPorts{bypass: bypass})
	}
	c.bypassed[i].ports = append(c.bypassed[i].ports, port)
}

// exceptions returns the end of an accepted route's message, which is empty if the route applies on all ports.
func (c *portCoverage) exceptions() string {
	var texts []string
	if len(c.lost) > 0 {
		texts = append(texts, fmt.Sprintf("on port %s, where GRPCRoute %s takes precedence", joinPorts(c.lost), c.lostTo.Key()))
	}
	for _, b := range c.bypassed {
		texts = append(texts, fmt.Sprintf("on port %s, where %s", joinPorts(b.ports), bypassTexts[b.bypass].cause))
	}
	if len(texts) == 0 {
		return ""
	}
	return ", except " + strings.Join(texts, ", and ")
}

// refusal returns the reason and the message for a route that applies on no port.
func (c *portCoverage) refusal() (gatewayv1.RouteConditionReason, string) {
	reason := reasonNotRedirected
	var sentences []string
	if len(c.lost) > 0 {
		reason = reasonConflicted
		sentences = append(sentences, fmt.Sprintf(
			"GRPCRoute %s is attached to port %s of Service %s and takes precedence over HTTPRoutes; "+
				"attach the routes to different ports, or use only GRPCRoutes",
			c.lostTo.Key(), joinPorts(c.lost), c.service))
	}
	for _, b := range c.bypassed {
		text := bypassTexts[b.bypass]
		sentences = append(sentences, fmt.Sprintf("Connections to port %s of Service %s skip the route, because %s; %s",
			joinPorts(b.ports), c.service, text.cause, text.remedy))
	}
	if len(c.bypassed) > 0 && c.bypassed[0].bypass != routetable.ExternalName {
		sentences = append(sentences, "Proxyless clients and direct calls to the sidecar still use the route")
	}
	return reason, strings.Join(sentences, ". ")
}

func joinPorts(ports []uint16) string {
	var texts []string
	for _, port := range ports {
		texts = append(texts, fmt.Sprint(port))
	}
	return strings.Join(texts, ", ")
}
