package ui

import (
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// demotion is a pod that is demoted for one destination. Keep it in sync with assets/types.d.ts.
type demotion struct {
	ID     string `json:"id"`
	To     string `json:"to"` // ID of the node that the pod belongs to
	Pod    string `json:"pod"`
	Reason string `json:"reason"` // of the most severe demotion
	Text   string `json:"text"`
}

func demotions(pods []callstats.PodSum) []demotion {
	all := []demotion{}
	for _, p := range pods {
		to := target(callstats.Party{}, p.Callee, p.Service, p.GRPCService)
		all = append(all, demotion{
			ID:     p.Name() + " " + p.Destination,
			To:     to.ID,
			Pod:    p.Name(),
			Reason: p.Demotions[0].Reason,
			Text:   p.DescribeDemotion(),
		})
	}
	return all
}
