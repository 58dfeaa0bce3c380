package preflight

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

// This file applies [Report.Namespace]. Findings about the installation and the nodes concern every namespace.

// covers reports whether the objects of a namespace are checked.
func (r *Report) covers(namespace string) bool { return r.Namespace == "" || r.Namespace == namespace }

// coversObject is like covers, for an object that is named NAMESPACE/NAME.
func (r *Report) coversObject(name string) bool {
	namespace, _, _ := strings.Cut(name, "/")
	return r.covers(namespace)
}

// covered returns the path that lists the checked objects of a namespaced resource, given the path that lists them all.
func (r *Report) covered(list string) string {
	if r.Namespace == "" {
		return list
	}
	return path.Join(path.Dir(list), "namespaces", r.Namespace, path.Base(list))
}

// coveredNamespaces returns the sorted names of the checked namespaces.
func (c *cluster) coveredNamespaces() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.namespaces)), func(name string) bool { return !c.covers(name) })
}

// narrow returns a problem without the subjects that are not checked, and whether it still matters. The callers of a
// checked Service stay, because they show that it does not work.
func (r *Report) narrow(p diagnosis.Problem) (_ diagnosis.Problem, matters bool) {
	if len(p.Subjects) == 0 || p.Service != "" && r.coversObject(p.Service) {
		return p, true
	}
	p.Subjects = slices.DeleteFunc(slices.Clone(p.Subjects), func(s diagnosis.Subject) bool {
		return s.Namespace != "" && !r.covers(s.Namespace)
	})
	return p, len(p.Subjects) > 0 || p.Scope == diagnosis.OfAgent
}

// narrowCalls removes the calls and connections that neither start nor end in a checked namespace, in place.
func (r *Report) narrowCalls(report *callstats.Report) {
	isForeign := func(caller, callee callstats.Party, service string) bool {
		return !r.covers(caller.Namespace) && !r.covers(callee.Namespace) && !r.coversObject(service)
	}
	report.Rows = slices.DeleteFunc(report.Rows, func(row callstats.Row) bool {
		return isForeign(row.Caller, row.Callee, row.Service)
	})
	report.Connections = slices.DeleteFunc(report.Connections, func(row callstats.ConnectionRow) bool {
		return isForeign(row.Caller, row.Callee, row.Service)
	})
	report.Proxyless = slices.DeleteFunc(report.Proxyless, func(row callstats.ProxylessRow) bool {
		return isForeign(row.Caller, row.Callee, row.Service)
	})
}
