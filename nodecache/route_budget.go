package nodecache

import (
	"slices"

	"github.com/fingerpost/fingerpost/internal/budget"
)

// attachment is a route, by its UID, on one of its parents.
type attachment struct {
	uid    string
	parent Name
}

// CostOn returns [Route.Cost] for all ports of a Service to which the route is attached. s may be nil.
func (r *Route) CostOn(s *KubeService) (bytes int) {
	if s == nil {
		return 0
	}
	for _, port := range s.Ports {
		if slices.ContainsFunc(r.Parents, func(p RouteParent) bool { return p.Selects(s.Key(), port) }) {
			bytes += r.Cost
		}
	}
	return bytes
}

// setClaim replaces the route with the given UID, whether or not it fits, or removes it if r is nil. d.mu must be held.
func (d *Directory) setClaim(uid string, r *Route) {
	var changed []string
	if old := d.routes.claims[uid]; old != nil {
		for _, name := range old.parents() {
			removeFromList(d.routes.claimsOn, name, old)
			if r == nil || !slices.Contains(r.parents(), name) {
				changed = append(changed, d.chargeAttachment(attachment{uid, name}, budget.Charge{})...)
			}
		}
	}
	if r == nil {
		delete(d.routes.claims, uid)
		d.replaceRoute(d.routes.byUID[uid], nil)
		d.applyRouteVerdicts(append(changed, d.routes.ledger.Remove(uid)...))
		return
	}
	d.routes.claims[uid] = r
	for _, name := range r.parents() {
		d.routes.claimsOn[name] = append(d.routes.claimsOn[name], r)
	}
	d.applyRouteVerdicts(append(changed, d.chargeRoute(r)...))
}

// chargeRoute updates a route's charges, and returns the routes whose verdict may have changed. The charges do not depend
// on pods, so scaling changes no verdict. d.mu must be held.
func (d *Directory) chargeRoute(r *Route) (changed []string) {
	charge := budget.Charge{Namespace: r.Namespace, Created: r.Created, Kind: r.Kind.String(), Name: r.Name}
	for _, name := range r.parents() {
		onParent := charge
		onParent.Service, onParent.Bytes = name.String(), 0
		if rec := d.services.byName[name]; rec != nil {
			onParent.Bytes = r.CostOn(rec.service)
		}
		charge.Bytes += onParent.Bytes
		onParent.Bytes = max(onParent.Bytes, r.Cost) // it keeps its place while the Service is recreated
		changed = append(changed, d.chargeAttachment(attachment{r.UID, name}, onParent)...)
	}
	charge.Bytes = max(charge.Bytes, r.Cost)
	return slices.Concat(changed, d.routes.ledger.Set(r.UID, charge), []string{r.UID})
}

// chargeAttachment returns the other routes whose verdict may have changed. d.mu must be held.
func (d *Directory) chargeAttachment(a attachment, c budget.Charge) (changed []string) {
	for _, other := range d.routes.parentLedger.Set(a, c) {
		changed = append(changed, other.uid)
	}
	return changed
}

// chargeRoutesOn updates the routes that are attached to a Service, after its ports have changed. d.mu must be held.
func (d *Directory) chargeRoutesOn(service Name) {
	var changed []string
	for _, r := range d.routes.claimsOn[service] {
		changed = append(changed, d.chargeRoute(r)...)
	}
	d.applyRouteVerdicts(changed)
}

// whyRouteIsRefused returns "" if a route fits. d.mu must be held.
func (d *Directory) whyRouteIsRefused(r *Route) string {
	for _, name := range r.parents() {
		if d.routes.parentLedger.Refuses(attachment{r.UID, name}) {
			return d.routes.parentLedger.Exceeded(r.Namespace)
		}
	}
	if d.routes.ledger.Refuses(r.UID) {
		return d.routes.ledger.Exceeded(r.Namespace)
	}
	return ""
}

// applyRouteVerdicts indexes each route as its source has passed it, or as refused. d.mu must be held.
func (d *Directory) applyRouteVerdicts(uids []string) {
	for _, uid := range uids {
		old, r := d.routes.byUID[uid], d.routes.claims[uid]
		if reason := d.whyRouteIsRefused(r); reason != "" {
			r = r.Refuse(reason)
		}
		if old == r || old != nil && r.Refused != "" && old.Equal(r) {
			continue
		}
		d.replaceRoute(old, r)
		if r.Refused != "" && len(r.parents()) > 0 {
			d.onRefused(r.Kind.String()+" "+r.Key().String(), r.Refused)
		}
	}
}

// StorageCharge returns the route's claim on its namespace's budget for stored routes. The routes of Gateways get only the
// room that those of Services leave. The receiver may be nil.
func (r *Route) StorageCharge() budget.Charge {
	if r == nil {
		return budget.Charge{}
	}
	return budget.Charge{
		Namespace: r.Namespace, Kind: r.Kind.String(), Name: r.Name, Created: r.Created,
		Bytes: budget.SizeOf(r), IsOptional: len(r.parents()) == 0,
	}
}

// Refuse returns a copy of the route that has no effect, with the reason in [Route.Refused].
func (r *Route) Refuse(reason string) *Route {
	return &Route{
		UID: r.UID, Generation: r.Generation, Kind: r.Kind, Namespace: r.Namespace, Name: r.Name, Created: r.Created,
		Parents: r.Parents, Refused: reason,
	}
}

// RefusedRoutesOf returns the routes with [Route.Refused] that have the Service as a parent, sorted by UID.
func (d *Directory) RefusedRoutesOf(parent Name) []*Route {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return slices.Clone(d.routes.refusedByParent[parent])
}
