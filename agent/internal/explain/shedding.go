//go:build linux

package explain

import (
	"net/netip"
	"slices"
	"strconv"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// addShedding adds whether a target is overloaded, and whether load shedding protects it. p may be nil.
func (c *call) addShedding(to *target, p *nodecache.Policy) {
	const name = phrase(annotations.LoadShedding)
	isEnabled := p != nil && p.LoadShedding
	if why := c.whyNotShedding(); why != "" {
		if isEnabled {
			c.addOnce(aboutNote, name+" has no effect on this caller: "+why)
		}
		return
	}
	var found problem
	switch o := c.overloadOf(to); o.State {
	case callstats.OverloadUnprotected:
		found = problem{
			"calls miss their deadlines, and nearly all pods are slow",
			do(`add replicas, or set the annotation %s: "true" on the server's pods to reject excess calls early; `+
				"if the pods are as slow without load, raise the deadline", name),
		}
	case callstats.OverloadSpilling:
		found = problem{"the nearest pods are overloaded, so calls spill over to the others", do("add replicas")}
	case callstats.OverloadShedding:
		found = problem{
			phrasef("load shedding limits each sidecar to about %s calls in flight, besides its streams",
				plain(strconv.FormatFloat(o.Limit, 'f', 1, 64))),
			do("add replicas or reduce the load"),
		}
	case callstats.OverloadSuspended:
		found = problem{
			"load shedding is suspended, because it did not lower the latency",
			do("check the server's dependencies, the callers' deadlines, and callers without a sidecar"),
		}
	default:
		if isEnabled {
			c.add(aboutOverload, "none detected; load shedding is enabled (%s)", name).as(info)
		}
		return
	}
	c.add(aboutOverload, "%s; %s", found.cause, found.advice.phrase).suggest(found.advice.phrase)
}

// whyNotShedding returns why the caller cannot shed calls, or "".
func (c *call) whyNotShedding() phrase {
	switch {
	case c.proxyless:
		return "proxyless gRPC clients do not shed calls; use a sidecar"
	case c.isDirect:
		return "no sidecar parses its calls"
	}
	for i := range c.clients {
		if c.clients[i].Node.GetUserAgentName() == "envoy" && !c.clients[i].Delta {
			return "its sidecar uses state-of-the-world xDS; use delta xDS"
		}
	}
	return ""
}

// overloadOf returns the overload that the caller's namespace sees at a target, or the zero value.
func (c *call) overloadOf(to *target) callstats.Overload {
	if c.Pools == nil {
		return callstats.Overload{}
	}
	for _, pool := range c.Pools(c.ctx) {
		if pool.Namespace == c.namespace && pool.Overload != nil && c.usesPool(to, &pool) {
			return *pool.Overload
		}
	}
	return callstats.Overload{}
}

func (c *call) usesPool(to *target, pool *callstats.Pool) bool {
	if len(pool.Pods) == 0 { // they have no weights
		return pool.Service != "" && pool.Service == to.service || pool.GRPCService != "" && pool.GRPCService == c.name.Service
	}
	return slices.ContainsFunc(to.endpoints, func(ep resources.EndpointView) bool {
		addr, _ := netip.ParseAddrPort(ep.Address)
		ip := addr.Addr().String()
		return slices.ContainsFunc(pool.Pods, func(p callstats.PoolPod) bool { return p.Address == ip })
	})
}
