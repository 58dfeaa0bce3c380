package adminapi

import (
	"context"
	"net/url"
	"slices"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// GetDemoted returns the demoted pods. Their figures cover only the pools with a demoted pod. Demotions supplement other
// output and older agents do not serve them, so GetDemoted returns no pods if the request fails.
func GetDemoted(ctx context.Context, c Client) []callstats.PodSum {
	pools, _ := Get[[]callstats.Pool](ctx, c, Pools, url.Values{"demoted": {"true"}})
	return slices.DeleteFunc(callstats.SumPods(pools), func(s callstats.PodSum) bool { return len(s.Demotions) == 0 })
}
