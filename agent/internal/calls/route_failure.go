package calls

import (
	"cmp"
	"net/netip"
	"strings"
	"time"

	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// A call fails without a cluster if no route rule matches it, or if its rule or backend is invalid. Its counter then
// does not name the destination, but its access log entry does. Like calls that may have exceeded their deadline, such
// calls are held, and then attributed.

// routeTarget is the destination of a call that a route failed.
type routeTarget struct {
	service, workload string // as in rowKey; the workload is in the Service's namespace, and may be empty
	method            string // empty unless the method is known to exist
}

// mayBeRouteFailure reports whether a route may have failed calls with this outcome and cluster.
func (k *outcomeKey) mayBeRouteFailure(cluster string) bool {
	return cluster == "" && (k.flags == "NR" || k.flags == "NC" || k.flags == "" && callstats.IsFailure(k.status))
}

// routedService returns the Service (namespace/name) that a call dialed, or "" unless that Service has routes.
func (r *Receiver) routedService(c *caller, e *accesslog.HTTPAccessLogEntry) (service string) {
	local := e.GetCommonProperties().GetDownstreamLocalAddress().GetSocketAddress().GetAddress()
	if number, err := netip.ParseAddr(local); err == nil {
		service = r.calledService(c.namespace, clustername.ForRedirected(number.Unmap(), "").Name)
	}
	if service == "" {
		authority := strings.ToLower(e.GetRequest().GetAuthority())
		service = r.calledService(c.namespace, clustername.ForAuthority(authority, "").Name)
	}
	namespace, name, _ := strings.Cut(service, "/")
	if len(r.o.Directory.RoutesOf(nodecache.Name{Namespace: namespace, Name: name})) == 0 {
		return ""
	}
	return service
}

// attributeRouteFailure sets the destination of a call without a cluster. It returns the key for the call's counter,
// which is zero if no route applies.
func (r *Receiver) attributeRouteFailure(c *caller, e *accesslog.HTTPAccessLogEntry, f *Failure) lateKey {
	if f.Service = r.routedService(c, e); f.Service == "" {
		return lateKey{}
	}
	f.Callee = r.owners.behind(f.Service).workload
	path := withoutQuery(e.GetRequest().GetPath())
	if protocolOf(e.GetRequest()) == plainHTTP {
		path = "" // as in the counter
	}
	key := lateKeyOf(path, "", f.Status, "")
	key.target = routeTarget{service: f.Service, workload: f.Callee.Workload}
	if service, method := resources.ParseCallPath(path); service != "" && r.isKnownMethod(c, service, method, f.Service, nil) {
		key.target.method = service + "/" + method
	}
	return key
}

// countRouteFailures counts those of a counter's held calls whose destination is in the access log.
func (s *state) countRouteFailures(sc *sidecar, c *counter, h *heldCalls, now time.Time) {
	for _, noted := range []lateCalls{sc.lateBefore, sc.late} {
		for key, n := range noted {
			if n = min(n, h.n); n == 0 || key.call != c.late.call || key.target.service == "" {
				continue
			}
			noted[key] -= n
			to, _ := s.outcomeOf(key.target.join(c.outcome))
			to.count(h.take(n), now)
			to.countLatency(takeSlowest(&h.latency, n), c.isStream, now)
		}
	}
}

// join returns the series for the calls of an unattributed outcome that dialed the target.
func (t routeTarget) join(o *outcome) *joined {
	j := &joined{row: o.row.rowKey, outcome: o.outcomeKey}
	j.row.service, j.row.method = t.service, cmp.Or(t.method, j.row.method)
	if t.workload != "" {
		namespace, _, _ := strings.Cut(t.service, "/")
		j.row.callee = callstats.Party{Namespace: namespace, Workload: t.workload}
	}
	// A direct response has no flag, and would look like the workload's own response to a plaintext call.
	j.outcome.flags = cmp.Or(j.outcome.flags, "NC")
	return j
}
