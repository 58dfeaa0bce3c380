package policy

import (
	"net/url"
	"strconv"
	"time"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

// fetchReport sets r.report to the calls that servers or callers reported.
func (r *run) fetchReport(namespace string) (err error) {
	// The history comes first, so that it has no calls that are too new for the report.
	ctx := r.cmd.Context()
	history, historyErr := adminapi.Get[callstats.History](ctx, r.source, adminapi.CallHistory, url.Values{"only": {namespace}})
	query := url.Values{"namespace": {namespace}, "days": {strconv.Itoa(r.days)}}
	if r.report, err = adminapi.Get[authz.Report](ctx, r.source, adminapi.InboundCalls, query); err != nil {
		return err
	}
	if historyErr != nil {
		r.warn("failed to fetch the call history", historyErr.Error())
	}
	first := time.Now().UTC().AddDate(0, 0, -r.days).Format(time.DateOnly)
	var rows []authz.Row
	for _, u := range history.Uses {
		if u.Callee.Namespace == namespace && u.Last >= first {
			rows = append(rows, authz.Row{
				Workload: u.Callee.Workload,
				Caller:   mtls.Identity{Namespace: u.Caller.Namespace, Workload: authz.TargetOf(u.Caller.Workload).Name},
				Method:   u.Method,
				Exists:   true,
				Last:     u.Last,
			})
		}
	}
	r.report.IncludeCallers(rows)
	return nil
}

// isPartial reports whether the report lacks a node. Only the source knows of nodes without an agent pod.
func (r *run) isPartial() bool { return len(r.report.Unanswered) > 0 || r.source.IsPartial() }

// runningWorkloads returns the KIND/NAME of the workloads that have pods.
func (r *run) runningWorkloads() (names []string) {
	for _, w := range r.report.Workloads {
		if w.Pods > 0 {
			names = append(names, w.Name)
		}
	}
	return names
}
