package callstats

import (
	"cmp"
	"fmt"
	"math"
	"slices"
)

// ProxylessCalls counts the attempts of proxyless gRPC clients. Their reports have no method, status or latency, so NotOK
// includes statuses such as NOT_FOUND and CANCELLED, and is no part of any success rate.
type ProxylessCalls struct {
	Calls float64 `json:"calls"`
	NotOK float64 `json:"not_ok"`
}

// Add adds other calls.
func (c *ProxylessCalls) Add(other ProxylessCalls) {
	c.Calls, c.NotOK = c.Calls+other.Calls, c.NotOK+other.NotOK
}

// Over returns the rate of the calls in a period.
func (c ProxylessCalls) Over(seconds float64) ProxylessRate {
	return ProxylessRate{PerSecond: c.Calls / seconds, NotOKPerSecond: c.NotOK / seconds}
}

// ProxylessRate is [ProxylessCalls] per second.
type ProxylessRate struct {
	PerSecond      float64 `json:"calls_per_second"`
	NotOKPerSecond float64 `json:"not_ok_per_second"`
}

// Add adds another rate.
func (r *ProxylessRate) Add(other ProxylessRate) {
	r.PerSecond, r.NotOKPerSecond = r.PerSecond+other.PerSecond, r.NotOKPerSecond+other.NotOKPerSecond
}

// Describe returns a text such as "20.5/s, 2% not OK", or "" without calls.
func (r ProxylessRate) Describe() string {
	if r.PerSecond <= 0 {
		return ""
	}
	decimals := min(max(2-int(math.Log10(r.PerSecond)), 0), 2)
	return fmt.Sprintf("%.*f/s, %s not OK", decimals, r.PerSecond, FormatPercent(r.NotOKPerSecond/r.PerSecond))
}

// ProxylessRow has the last minute's calls from a workload's proxyless clients to one revision of another. Caller, Callee
// and Service are as in [Row].
type ProxylessRow struct {
	Caller  Party  `json:"caller"`
	Callee  Party  `json:"callee"`
	Service string `json:"service,omitempty"`
	ProxylessRate
	// ClusterIPFallbacks is as in [Row], but counts only calls with the status OK.
	ClusterIPFallbacks uint64 `json:"cluster_ip_fallbacks,omitempty"`
}

// Ends returns a row with the same caller and destination, and without calls.
func (r *ProxylessRow) Ends() *Row {
	return &Row{Caller: r.Caller, Callee: r.Callee, Service: r.Service}
}

// SortProxyless sorts rows by caller and destination.
func SortProxyless(rows []ProxylessRow) {
	slices.SortFunc(rows, func(a, b ProxylessRow) int {
		return cmp.Or(cmp.Compare(a.Caller.String(), b.Caller.String()), cmp.Compare(a.Callee.String(), b.Callee.String()),
			cmp.Compare(a.Callee.Revision, b.Callee.Revision), cmp.Compare(a.Service, b.Service))
	})
}
