//go:build linux

package admin

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"

	"github.com/fingerpost/fingerpost/agent/internal/calls/workloads"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
)

// viewCalls serves [adminapi.Calls].
func (a *API) viewCalls(*http.Request) ([]callstats.Report, error) {
	report := a.Calls.Report()
	a.Zones.SetShares(report.Rows)
	a.Outages.MarkFailing(report.Connections)
	workloads.NewLookup(a.Store).UpdateReport(&report)
	report.Unbalanced = a.Bypasses.Unbalanced()
	report.Headless = a.Bypasses.Headless()
	report.Problems = a.Problems(a.Explainer.Proxies())
	return []callstats.Report{report}, nil
}

// recentCalls serves /calls/recent.
func (a *API) recentCalls(r *http.Request) (any, error) {
	q, err := callstats.ParseRecentQuery(r.URL.Query())
	if err != nil {
		return nil, err
	}
	for _, pod := range q.Tap {
		a.Calls.Tap(pod)
	}
	recent, _ := a.Calls.Recent(q.Since)
	selected, lookup := []callstats.Call{}, workloads.NewLookup(a.Store)
	for _, c := range recent {
		c.Caller, c.Callee = lookup.Display(c.Caller), lookup.Display(c.Callee)
		if q.Matches(&c) {
			selected = append(selected, c)
		}
	}
	return callstats.LastRecent(selected), nil
}

// defaultUnusedDays is the default number of days without calls after which a method counts as unused.
const defaultUnusedDays = 30

// viewUnused serves /calls/unused. With methods=false it returns only what reveals uncounted calls: that
// differs per node, whereas all agents return the same methods.
func (a *API) viewUnused(r *http.Request) (callstats.Unused, error) {
	days := defaultUnusedDays
	if text := r.FormValue("days"); text != "" {
		var err error
		if days, err = strconv.Atoi(text); err != nil || days < 1 {
			return callstats.Unused{}, fmt.Errorf("invalid days=%q: must be a positive integer", text)
		}
	}
	var owners []*nodecache.Owner
	only := r.FormValue("only")
	if r.FormValue("methods") != "false" {
		owners = slices.DeleteFunc(a.Directory.Owners(), func(o *nodecache.Owner) bool { return only != "" && o.Workload.Namespace != only })
	}
	unused := a.History.Unused(owners, days)
	unused.Silent = append(unused.Silent, a.Calls.Unrecorded(days)...)
	unused.Tunneled, unused.ServingHTTP = a.Calls.TunneledGRPC(only, days), a.Calls.ServingHTTP(only, days)
	workloads.NewLookup(a.Store).UpdateUnused(&unused)
	return unused, nil
}

// inboundCalls serves [adminapi.InboundCalls].
func (a *API) inboundCalls(r *http.Request) (any, error) {
	days, err := strconv.Atoi(r.FormValue("days"))
	if err != nil || days < 0 || days > authz.MaxDays || r.FormValue("namespace") == "" {
		return nil, fmt.Errorf("invalid query: requires namespace=NAME and days=N, with N between 0 and %d", authz.MaxDays)
	}
	namespace := r.FormValue("namespace")
	report, err := a.Calls.Inbound(namespace, days, a.History.All(namespace).Uses)
	if err != nil {
		return nil, err
	}
	a.TLS.AddPlaintext(r.Context(), report)
	return report, nil
}

// viewPools serves [adminapi.Pools].
func (a *API) viewPools(r *http.Request) ([]callstats.Pool, error) {
	onlyDemoted := r.FormValue("demoted") == "true"
	isDemoted := func(p callstats.PoolPod) bool { return p.Demotion != nil }
	pools, lookup := []callstats.Pool{}, workloads.NewLookup(a.Store)
	for _, pool := range a.Balancer.Pools(r.Context()) {
		if !onlyDemoted || slices.ContainsFunc(pool.Pods, isDemoted) {
			for i := range pool.Pods {
				pool.Pods[i].Callee = lookup.Display(pool.Pods[i].Callee)
			}
			for i := range pool.Departed {
				pool.Departed[i].Callee = lookup.Display(pool.Departed[i].Callee)
			}
			pools = append(pools, pool)
		}
	}
	return pools, nil
}
