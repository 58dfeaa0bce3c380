package adminapi

import (
	"context"
	"net/url"
	"slices"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

// UnreadyParam is the parameter that makes [Owners] include the pods that receive no calls.
const UnreadyParam = "unready"

// WithUnready returns the query to [Owners] for looking up the workload of a pod, or the pods of a workload.
func WithUnready() url.Values { return url.Values{UnreadyParam: {"true"}} }

// GetDemoted returns the demoted pods. Their figures cover only the pools with a demoted pod. Demotions supplement other
// output, so GetDemoted returns no pods if the request fails.
func GetDemoted(ctx context.Context, c Client) []callstats.PodSum {
	pools, _ := Get[[]callstats.Pool](ctx, c, Pools, url.Values{"demoted": {"true"}})
	return slices.DeleteFunc(callstats.SumPods(pools), func(s callstats.PodSum) bool { return len(s.Demotions) == 0 })
}

// HighlightsParam set to "true" adds the key "highlights" to an explanation.
const HighlightsParam = "highlights"

// Highlight is a fact that belongs in the short form of an explanation.
type Highlight struct {
	// What labels the text Says. Both are empty if the highlight is the next step for the verdict itself.
	What      string `json:"what,omitempty"`
	Says      string `json:"says,omitempty"`
	IsWarning bool   `json:"warning,omitempty"`
	// Next is the suggested next step, if any.
	Next string `json:"next,omitempty"`
}

// HighlightOf returns a problem as a highlight. A note includes its remedy, because only warnings have a next step.
func HighlightOf(p diagnosis.Problem) Highlight {
	if !p.NeedsAttention() {
		return Highlight{What: p.Label(), Says: p.Text() + "; " + p.Advice()}
	}
	return Highlight{What: p.Label(), Says: p.Text(), IsWarning: true, Next: p.Advice()}
}
