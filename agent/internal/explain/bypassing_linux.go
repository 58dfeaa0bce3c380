package explain

import (
	"cmp"
	"slices"

	"github.com/fingerpost/fingerpost/agent/internal/kernel/bypass"
)

// maxBypassing is the maximum number of bypassed destinations that are listed for one pod.
const maxBypassing = 32

// bypassing groups the bypassing connections of a pod ("namespace/name") by destination and reason.
func (e *Explainer) bypassing(pod string) (groups []Bypassing) {
	all := e.Bypasses.Bypasses(pod)
	slices.SortFunc(all, func(a, b bypass.Bypass) int {
		return cmp.Or(a.To.Compare(b.To), cmp.Compare(a.Reason, b.Reason), a.Since.Compare(b.Since))
	})
	for i, c := range all {
		if i == 0 || c.To != all[i-1].To || c.Reason != all[i-1].Reason {
			cause, fix := c.Reason.Describe()
			groups = append(groups, Bypassing{Destination: c.To, Since: c.Since, Reason: string(c.Reason), Cause: cause, Fix: fix})
		}
		groups[len(groups)-1].Connections++
	}
	return groups[:min(len(groups), maxBypassing)]
}

// correctForBypass qualifies a successful result if open connections to the call's destination bypass the sidecar.
func (c *call) correctForBypass() {
	for _, b := range c.bypassing(c.From) {
		if _, isDialed := c.paths[b.Destination]; isDialed && c.Code == codeOK {
			c.Cause += "; but " + relayed(b.String())
			c.Do = do("%s", plain(b.Fix))
			return
		}
	}
}
