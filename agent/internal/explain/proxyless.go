//go:build linux

package explain

import "github.com/fingerpost/fingerpost/internal/callstats"

// addProxyless adds the calls of proxyless clients that match keep, and reports whether there are any.
func (e *Explainer) addProxyless(out *Explanation, report *callstats.Report, keep func(*callstats.Row) bool) bool {
	var sum callstats.ProxylessRate
	for _, r := range report.Proxyless {
		if keep(r.Ends()) {
			sum.Add(r.ProxylessRate)
		}
	}
	if sum.PerSecond > 0 {
		out.add(aboutReported, "proxyless calls from node %q in the last minute: %s; methods, statuses and latencies are unknown",
			plain(e.Node), plain(sum.Describe()))
	}
	return sum.PerSecond > 0
}
