package adminapi

import "github.com/fingerpost/fingerpost/internal/diagnosis"

// HighlightsParam set to "true" adds the key "highlights" to an explanation. Agents of v0.3.0 and earlier ignore it.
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
