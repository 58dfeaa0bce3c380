package adminapi

import (
	"slices"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

// A call between two namespaces is visible in both, with the other side hidden.

// hideParties hides each side of a call that is in another namespace. It reports whether either side is in the
// namespace.
func hideParties(caller, callee *callstats.Party, namespace string) bool {
	isVisible := caller.Namespace == namespace || callee.Namespace == namespace
	for _, p := range []*callstats.Party{caller, callee} {
		if p.Namespace != "" && p.Namespace != namespace {
			*p = callstats.Party{Hidden: true}
		}
	}
	return isVisible
}

// restrictRow is like hideParties, but also considers the dialed Service.
func restrictRow(caller, callee *callstats.Party, service *string, namespace string) bool {
	isDialed := InNamespace(*service, namespace) // such calls may have reached no endpoint
	if !isDialed && caller.Namespace != namespace {
		*service = ""
	}
	return hideParties(caller, callee, namespace) || isDialed
}

func restrictReports(reports []callstats.Report, namespace string) []callstats.Report {
	for i, report := range reports {
		rows := []callstats.Row{}
		for _, r := range report.Rows {
			if restrictRow(&r.Caller, &r.Callee, &r.Service, namespace) {
				if r.Callee.Hidden {
					r.CrossZone = nil // it would reveal where the pods run
				}
				r.CallerGone, r.CalleeGone = r.CallerGone && !r.Caller.Hidden, r.CalleeGone && !r.Callee.Hidden
				rows = append(rows, r)
			}
		}
		reports[i].Connections, reports[i].Proxyless, reports[i].Headless = nil, nil, nil
		for _, f := range report.Headless {
			if restrictRow(&f.Caller, &f.Callee, &f.Service, namespace) {
				reports[i].Headless = append(reports[i].Headless, f)
			}
		}
		for _, r := range report.Proxyless {
			if restrictRow(&r.Caller, &r.Callee, &r.Service, namespace) {
				reports[i].Proxyless = append(reports[i].Proxyless, r)
			}
		}
		for _, r := range report.Connections {
			if restrictRow(&r.Caller, &r.Callee, &r.Service, namespace) {
				reports[i].Connections = append(reports[i].Connections, r)
			}
		}
		reports[i].Rows, reports[i].Silent = rows, restrictSilent(report.Silent, namespace)
		reports[i].Undercounted = restrictSilent(report.Undercounted, namespace)
		reports[i].Untimed = restrictSilent(report.Untimed, namespace)
		reports[i].Unbalanced = restrictUnbalanced(report.Unbalanced, namespace)
		reports[i].Problems = diagnosis.Restrict(report.Problems, namespace)
	}
	return reports
}

func restrictUnbalanced(ports []callstats.UnbalancedPort, namespace string) (kept []callstats.UnbalancedPort) {
	for _, p := range ports {
		if !InNamespace(p.Service, namespace) {
			p.Marking = callstats.Marking{}
		}
		if restrictRow(&p.Caller, &callstats.Party{}, &p.Service, namespace) {
			kept = append(kept, p)
		}
	}
	return callstats.SortUnbalanced(kept)
}

func restrictSilent(clients []callstats.Silent, namespace string) []callstats.Silent {
	isForeign := func(c callstats.Silent) bool { return !InNamespace(c.Client, namespace) }
	return slices.DeleteFunc(append([]callstats.Silent{}, clients...), isForeign)
}

func restrictCalls(calls []callstats.Call, namespace string) []callstats.Call {
	kept := []callstats.Call{}
	for _, c := range calls {
		if !hideParties(&c.Caller, &c.Callee, namespace) {
			continue
		}
		if c.Callee.Hidden {
			c.Address, c.Cluster = "", ""
		}
		if c.Caller.Hidden {
			c.Authority, c.Service, c.Cluster = "", "", ""
		}
		kept = append(kept, c)
	}
	return kept
}

// restrictPools keeps the pools that the namespace calls or serves. The pods of other namespaces become one hidden pod,
// which keeps the shares correct and does not reveal their number.
func restrictPools(pools []callstats.Pool, namespace string) []callstats.Pool {
	kept := []callstats.Pool{}
	for _, pool := range pools {
		isCaller, isDialed := pool.Namespace == namespace, InNamespace(pool.Service, namespace)
		// An endpoint without a pod belongs to the namespace of its Service.
		isOwn := func(p callstats.PoolPod) bool {
			return p.Callee.Namespace == namespace || p.Callee.Namespace == "" && isDialed
		}
		isServer := slices.ContainsFunc(pool.Pods, isOwn) || slices.ContainsFunc(pool.Departed, isOwn)
		if !isCaller && !isDialed && !isServer {
			continue
		}
		pool.Pods = hidePods(pool.Pods, isOwn)
		pool.Departed = hidePods(pool.Departed, isOwn)
		if !isCaller {
			pool.Namespace = ""
		}
		if !isCaller && !isDialed {
			pool.Service, pool.Port = "", 0
		}
		kept = append(kept, pool)
	}
	return kept
}

// hidePods replaces the pods that are not own with one hidden pod.
func hidePods(pods []callstats.PoolPod, isOwn func(callstats.PoolPod) bool) []callstats.PoolPod {
	var own []callstats.PoolPod
	hidden := callstats.PoolPod{Callee: callstats.Party{Hidden: true}}
	for _, p := range pods {
		if isOwn(p) {
			own = append(own, p)
			continue
		}
		hidden.Calls += p.Calls
		hidden.Failures += p.Failures
		hidden.Rejected += p.Rejected
		hidden.Canceled += p.Canceled
		hidden.Unseen += p.Unseen
		hidden.Proxyless.Add(p.Proxyless)
		hidden.Latency.Add(p.Latency)
	}
	if len(own) == len(pods) {
		return pods
	}
	return append(own, hidden)
}

func restrictHistory(h callstats.History, namespace string) callstats.History {
	uses := []callstats.Use{}
	for _, u := range h.Uses {
		if hideParties(&u.Caller, &u.Callee, namespace) && !slices.Contains(uses, u) {
			uses = append(uses, u)
		}
	}
	h.Uses = uses
	return h
}

func restrictUnused(u callstats.Unused, namespace string) callstats.Unused {
	u.Methods = slices.DeleteFunc(u.Methods, func(m callstats.UnusedMethod) bool { return m.Callee.Namespace != namespace })
	u.Unlisted = slices.DeleteFunc(u.Unlisted, func(p callstats.Party) bool { return p.Namespace != namespace })
	u.Tunneled = slices.DeleteFunc(u.Tunneled, func(p callstats.Party) bool { return p.Namespace != namespace })
	u.ServingHTTP = slices.DeleteFunc(u.ServingHTTP, func(p callstats.Party) bool { return p.Namespace != namespace })
	visible := restrictSilent(u.Silent, namespace)
	u.Silent, u.SilentElsewhere = visible, u.SilentElsewhere || len(visible) < len(u.Silent)
	return u
}

// restrictInbound hides the callers from other namespaces. [MergeInboundCalls] verifies the report's own namespace.
func restrictInbound(r authz.Report, namespace string) authz.Report {
	for _, rows := range [][]authz.Row{r.Rows, r.CallerRows} {
		for i := range rows {
			if rows[i].Caller.Namespace != namespace {
				rows[i].Caller = mtls.Identity{}
			}
		}
	}
	return r
}
