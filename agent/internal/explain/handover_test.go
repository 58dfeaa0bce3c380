//go:build linux

package explain

import (
	"log/slog"
	"testing"

	"github.com/fingerpost/fingerpost/agent/internal/kernel"
	"github.com/fingerpost/fingerpost/internal/health"
)

func TestCallIsNotPredictedByAnAgentThatHasReleasedRedirection(t *testing.T) {
	for _, test := range []struct {
		name  string
		state health.State
		from  string
		want  bool
	}{
		{"closing the programs", health.OK, "shop/web", true},
		{"released", health.ByOtherAgent, "shop/web", true},
		{"no caller", health.ByOtherAgent, "", false},
		{"failed", health.Off(health.Error, "not permitted"), "shop/web", false},
	} {
		e := &Explainer{Health: &health.Registry{}}
		e.Redirection = kernel.NewRedirection(kernel.Options{Health: e.Health, Logger: slog.New(slog.DiscardHandler)}, "")
		e.Health.Set(health.Redirect, test.state)
		c := &call{query: &query{Explainer: e}, Call: &Call{From: test.from}}
		if cause := c.explainHandover(); (cause != "") != test.want {
			t.Errorf("%s: got the cause %q, want one: %t", test.name, cause, test.want)
		}
	}
}
