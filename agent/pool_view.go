//go:build linux

package agent

import (
	"net/http"
	"slices"

	"github.com/fingerpost/fingerpost/agent/internal/calls/workloads"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

func init() { handle(adminapi.Pools, (*Agent).viewPools) }

// viewPools serves [adminapi.Pools].
func (a *Agent) viewPools(r *http.Request) ([]callstats.Pool, error) {
	onlyDemoted := r.FormValue("demoted") == "true"
	isDemoted := func(p callstats.PoolPod) bool { return p.Demotion != nil }
	pools, lookup := []callstats.Pool{}, workloads.NewLookup(a.store)
	for _, pool := range a.balancer.Pools(r.Context()) {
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
