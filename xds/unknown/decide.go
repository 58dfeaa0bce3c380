package unknown

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// Call is a call for which a sidecar has no cluster.
type Call struct {
	Node      string // the sidecar's node id
	Authority string
	Path      string
	IsHTTP    bool // see [resources.Call]
	// Form is the sidecar's cluster mode.
	Form resources.ClusterMode
	// Domain is the cluster's DNS domain; see [resources.Call].
	Domain string
}

// Decision is the current outcome for a call.
type Decision struct {
	// Status is returned to the caller. It is nil if Reflection is set.
	Status *status.Status
	// Reflection is set for a reflection call, which is served from the descriptors of the services that the caller can
	// reach.
	Reflection bool
	// Pending lists the owners whose discovery is in progress. The call briefly waits for them before Status is
	// returned.
	Pending []nodecache.OwnerKey
	// Wait is how long the call waits for the first ready pod of a wait-for-ready workload that may serve it. Zero
	// disables waiting.
	Wait time.Duration
	// Unanswered is set if an owner may serve the call but cannot be discovered in its current state, because its pods
	// are not ready or do not list their services.
	Unanswered bool
	// Known is set if the caller's sidecar is about to receive a cluster for the call.
	Known bool
	// Deliver, if set, is a cluster that must be pushed to the caller's sidecar, because the sidecar will not request
	// it again.
	Deliver string

	namespace string
	changed   <-chan struct{} // closed on the next change; set if Pending or Wait is set
}

func decision(code codes.Code, format string, args ...any) Decision {
	return Decision{Status: status.Newf(code, format, args...)}
}

// Decide returns the outcome for a call, following the rules in the package comment. synced reports whether the agent
// has completed its initial sync. Decide does not block.
func Decide(k Knowledge, synced bool, c Call) Decision {
	namespace, _, err := resources.ParseNodeID(c.Node)
	route := resources.RouteByName(resources.Call{
		Namespace: namespace, Authority: c.Authority, Path: c.Path, IsHTTP: c.IsHTTP, Form: c.Form, Domain: c.Domain,
	})
	service := route.Service
	switch {
	case service == "" && route.Cluster == "":
		return decision(codes.Unimplemented, "malformed path %q: must be /package.Service/Method", c.Path)
	case err != nil:
		return decision(codes.Unavailable, "the sidecar sent no valid node id in header %q (regenerate its bootstrap): %v", NodeHeader, err)
	case !synced:
		return decision(codes.Unavailable, "cannot resolve %s yet: the agent has not synced with the cluster", cmp.Or(service, c.Authority))
	case route.ByPath && isReflection(service, route.Method):
		return Decision{Reflection: true, namespace: namespace}
	case route.ByPath && nodecache.IsInfrastructure(service):
		return decision(codes.Unimplemented, "unknown service %s in namespace %s", service, namespace)
	}
	target := k.Resolve(namespace, c.Authority, service)
	if !route.ByPath {
		return decideAuthority(&target, &route, c)
	}
	answer := target.Answer
	switch {
	case answer.Served:
		return decideKnown(service, &route, c)
	case answer.Refused != nil:
		w := answer.Refused.Workload
		return decision(codes.Unavailable, "%s is served by %s %s/%s, but %s", service, w.Kind, w.Namespace, w.Name, answer.Refused.Refused)
	case len(answer.Suspects) > 0:
		d := decision(codes.Unavailable, "%s in namespace %s: %s", service, namespace, describeSuspects(answer.Suspects, service))
		for _, o := range answer.Suspects {
			if o.Knowledge != nodecache.Failed && !isUnanswered(o) && whyNotCollectable(o) == "" {
				d.Pending = append(d.Pending, o.Key)
			}
			d.Wait = max(d.Wait, waitForReady(o))
		}
		d.changed = answer.Changed
		d.Unanswered = slices.ContainsFunc(answer.Suspects, isUnanswered)
		return d
	}
	return decision(codes.Unimplemented, "unknown service %s in namespace %s", service, namespace)
}

// decideKnown handles a call whose cluster the sidecar is about to receive.
func decideKnown(what any, route *resources.NameRoute, c Call) Decision {
	d := decision(codes.Unavailable, "%s was found, but the sidecar has not received its configuration yet; retry the call", what)
	d.Known = true
	if c.Form == resources.OnDemandLimited {
		d.Deliver = route.Cluster
	}
	return d
}

// decideAuthority handles a call whose authority refers to a Service or pod.
func decideAuthority(n *resources.Resolution, route *resources.NameRoute, c Call) Decision {
	fail := func(code codes.Code, format string, args ...any) Decision {
		return decision(code, "authority %.300q: "+format, append([]any{c.Authority}, args...)...)
	}
	switch {
	case n.HasRules && c.Form.OnDemand():
		return decideKnown(fmt.Sprintf("authority %.300q: %s", c.Authority, n), route, c)
	case n.Reason != "":
		return fail(codes.Unavailable, "%s", n.Reason)
	case n.Refused:
		return fail(codes.Unimplemented, "unknown service %s: %s does not serve it", route.Service, n)
	case c.Form.OnDemand():
		return decideKnown(fmt.Sprintf("authority %.300q: %s", c.Authority, n), route, c)
	case n.Exceeded != "":
		return fail(codes.Unavailable, "the sidecar has no cluster for %s: %s", n, n.Exceeded)
	case n.Silent != "":
		return fail(codes.Unavailable, "%s, so the sidecar has no cluster for it; name the port grpc, or regenerate the bootstrap with --clusters on-demand", n.Silent)
	case n.Alias == "":
		return fail(codes.Unavailable, "%s requires on-demand clusters; regenerate the sidecar's bootstrap with --clusters on-demand", n)
	case n.Alias != route.Authority():
		return fail(codes.Unavailable, "this name for %s requires on-demand clusters; use %s instead", n, n.Alias)
	case len(n.Pending) > 0:
		d := fail(codes.Unavailable, "%s: gRPC service discovery is in progress", n)
		d.Pending = n.Pending
		return d
	case !n.Known && !n.Rest && !n.Ready():
		return fail(codes.Unavailable, "no endpoint of %s is ready", n)
	}
	return fail(codes.Unavailable, "%s was found, but the sidecar has not received its configuration yet; retry the call", n)
}

// waitForReady returns how long a call waits for the first ready pod of an owner whose pods are starting, or 0.
func waitForReady(o *nodecache.Owner) (wait time.Duration) {
	if len(o.Starting) == 0 {
		return 0
	}
	if o.Policy != nil {
		wait = o.Policy.WaitForReady
	}
	for _, pod := range o.Starting {
		if pod.Policy != nil {
			wait = max(wait, pod.Policy.WaitForReady)
		}
		for _, e := range pod.Endpoints {
			wait = max(wait, e.Service.WaitForReady)
		}
	}
	return wait
}

// isUnanswered reports whether an owner's discovery has finished or cannot start yet, so that waiting for it would not
// reveal more services.
func isUnanswered(o *nodecache.Owner) bool { return o.Knowledge.IsFinal() || len(o.Starting) > 0 }

// decisionRank is lower for owners that are likely to be discovered sooner.
func decisionRank(o *nodecache.Owner) int {
	switch {
	case isUnanswered(o):
		return 2
	case o.Knowledge == nodecache.Failed:
		return 1
	}
	return 0
}

// whyNotCollectable returns why an undiscovered owner cannot be queried soon, or "" if it can.
func whyNotCollectable(o *nodecache.Owner) string {
	if o.Knowledge != nodecache.Unknown || len(o.Pods) == 0 {
		return ""
	}
	return o.WhyNotCollectable("")
}

// describeSuspects describes the owner that is likely to be discovered first, and counts the others.
func describeSuspects(suspects []*nodecache.Owner, service string) string {
	o := slices.MinFunc(suspects, func(a, b *nodecache.Owner) int { return cmp.Compare(decisionRank(a), decisionRank(b)) })
	var text string
	switch {
	case isUnanswered(o):
		text = o.Name + " may serve it: " + cmp.Or(o.WhyUnknown(service), "none of its pods is ready yet")
	case o.Knowledge == nodecache.Failed:
		text = fmt.Sprintf("discovery of %s failed: %s", o.Name, o.Reason)
		if !o.NextTry.IsZero() {
			text += "; next attempt at " + o.NextTry.UTC().Format(time.RFC3339)
		}
	case o.Knowledge == nodecache.Collecting:
		text = "discovery of " + o.Name + " is in progress"
	default:
		text = "discovery of " + o.Name + " has not started yet"
		if why := whyNotCollectable(o); why != "" {
			text = "discovery of " + o.Name + " is not possible: " + why
		}
	}
	if n := len(suspects) - 1; n > 0 {
		text += fmt.Sprintf(" (and %d more revisions)", n)
	}
	return text
}
