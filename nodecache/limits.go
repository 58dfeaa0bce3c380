package nodecache

import (
	"slices"

	"github.com/fingerpost/fingerpost/internal/budget"
)

// Budget returns the book of the directory's ledgers, to which its source adds others.
func (d *Directory) Budget() *budget.Book { return d.book }

// Limits returns the state of the limits that the directory and its source enforce.
func (d *Directory) Limits() budget.Report {
	r := d.book.Report()
	d.mu.RLock()
	defer d.mu.RUnlock()
	scale, files := d.book.Scale, d.descriptors
	r.AddUsage(budget.ServiceEndpoints, scale.Of(budget.ServiceEndpoints), d.endpointBytes)
	r.AddUsage(budget.Discovered, d.maxNameBytes, d.nameBytes)
	r.AddUsage(budget.Descriptors, files.Namespace, files.ByNamespace())
	r.AddUsage(budget.AllDescriptors, files.Total, map[string]int{"": files.Bytes()})
	for _, rec := range d.owners {
		refuse := func(l *budget.Limit, size int) {
			w := rec.workload
			r.Refusals = append(r.Refusals, budget.Refusal{Limit: l, Size: size, Namespace: w.Namespace, Kind: w.Kind, Name: w.Name})
		}
		if rec.maxTargets > 0 {
			refuse(budget.ServiceEndpoints, scale.Of(budget.ServiceEndpoints))
		}
		if rec.info == nil || len(rec.pods) == 0 {
			continue
		}
		for p := range rec.info.All() {
			switch {
			case p.State == PortDenied && p.Detail == budget.Discovered.Exceeded(rec.infoNamespace, d.maxNameBytes):
				refuse(budget.Discovered, d.maxNameBytes)
			case p.Omitted == OmittedByNamespace && d.routes.hasHTTPRouteTo(rec.services):
				refuse(budget.Descriptors, files.Namespace)
			case p.Omitted == OmittedByTotal && d.routes.hasHTTPRouteTo(rec.services):
				refuse(budget.AllDescriptors, files.Total)
			}
		}
	}
	return r
}

// hasHTTPRouteTo reports whether a route could transcode the calls to one of the Services.
func (t *routes) hasHTTPRouteTo(services []*ServicePorts) bool {
	return slices.ContainsFunc(services, func(s *ServicePorts) bool {
		return slices.ContainsFunc(t.byBackend[s.Key()], func(r *Route) bool { return r.Kind == HTTPRoute })
	})
}
