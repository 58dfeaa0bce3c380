//go:build integration

package diagnosis_test

import (
	"os/exec"
	"testing"

	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

// An agent of v0.5.0 sends no problems, so the CLI derives them from the older keys of /status and /proxies.
func TestViewsNameTheProblemsOfAnAgentOfTheFifthRelease(t *testing.T) {
	released := harness.Release(t, tools.FifthRelease)
	start := func(t *testing.T) *shop {
		s := newShop(t)
		s.agent = s.StartAgentCommand(t, exec.Command(released, s.agentArgs()...)).WaitReady()
		if problems := s.agent.Status().Problems; problems != nil {
			t.Fatalf("the released agent sends problems: %v", problems)
		}
		return s
	}
	stale := func(t *testing.T) *scene { return start(t).invalidateSource() }
	rejecting := func(t *testing.T) *scene {
		s := start(t).rejectStock()
		s.says = nil // its status only counts rejections
		return s
	}
	runRows(t, []row{
		{kind: diagnosis.SourceStale, views: []*view{status, check}, start: stale},
		{kind: diagnosis.ConfigRejected, views: []*view{status, check, proxies}, start: rejecting},
	})
}
