package ui

import "github.com/fingerpost/fingerpost/internal/callstats"

// addProxyless adds the calls of proxyless clients to their edges, which it creates if necessary.
func addProxyless(byEnds map[ends]*edge, reports []callstats.Report) {
	for i := range reports {
		for _, r := range reports[i].Proxyless {
			row := r.Ends()
			if row.Callee == (callstats.Party{}) && row.Service == "" {
				continue
			}
			k := endsOf(row)
			if byEnds[k] == nil {
				byEnds[k] = &edge{From: callerOf(row), To: calleeOf(row), Methods: []string{}, sum: newSum(&callstats.Sum{})}
				byEnds[k].To.Unreached = false // clients report only the calls that they sent
			}
			byEnds[k].Proxyless.Add(r.ProxylessRate)
		}
	}
}
