package ui

import (
	"cmp"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// podShare is a pod's part of the calls to one destination. Keep it in sync with assets/types.d.ts.
type podShare struct {
	Destination string  `json:"destination"`
	Name        string  `json:"name"`
	Share       float64 `json:"share"`  // from 0 to 1
	Weight      string  `json:"weight"` // see [callstats.PodSum.DescribeWeight]
	Faulty      bool    `json:"faulty"`
}

// podShares returns the pods across which an edge's calls are load-balanced, by destination, with faulty pods first.
// nodes lists the callers' nodes, and is empty for a local agent.
func podShares(pools []callstats.Pool, rows []callstats.Row, nodes []string) []podShare {
	pools = slices.DeleteFunc(pools, func(p callstats.Pool) bool {
		return len(nodes) > 0 && !slices.Contains(nodes, p.Node) ||
			!slices.ContainsFunc(rows, func(r callstats.Row) bool { return usesPool(&r, &p) })
	})
	var faulty, others []podShare
	for _, p := range callstats.SumPods(pools) {
		share := podShare{
			Destination: p.Destination,
			Name:        cmp.Or(p.Callee.Pod, p.Name()),
			Share:       p.Share,
			Weight:      p.DescribeWeight(),
			Faulty:      len(p.Weights) > 0 && p.Weights[0].IsFault(),
		}
		if share.Faulty {
			faulty = append(faulty, share)
		} else {
			others = append(others, share)
		}
	}
	all := append(faulty, others...)
	slices.SortStableFunc(all, func(a, b podShare) int { return cmp.Compare(a.Destination, b.Destination) })
	return all
}

// usesPool reports whether a row's calls go to a pool's destination, from the pool's namespace.
func usesPool(r *callstats.Row, p *callstats.Pool) bool {
	isCallee := func(pod callstats.PoolPod) bool { return pod.Callee.Workload == r.Callee.Workload }
	return p.Namespace == r.Caller.Namespace && p.Service == r.Service &&
		(p.Service != "" || strings.HasPrefix(r.Method, p.GRPCService+"/") || r.Method == "" && slices.ContainsFunc(p.Pods, isCallee))
}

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
