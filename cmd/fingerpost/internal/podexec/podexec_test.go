package podexec

import (
	"errors"
	"testing"

	"github.com/fingerpost/fingerpost/internal/fleet"
)

func TestAgentWhosePodIsReplacedIsNamedAsSuch(t *testing.T) {
	const said = "fingerpost: no agent at /run/fingerpost-admin/admin.sock: there is no such socket; is the agent running, and is --admin-socket right?"
	c := &Client{namespace: "fingerpost"}
	for _, test := range []struct {
		agent fleet.Agent
		want  string
	}{
		{fleet.Agent{Pod: "fingerpost-a", Ending: true}, "its pod fingerpost-a is being replaced"},
		{fleet.Agent{Pod: "fingerpost-a"}, "its pod fingerpost-a is starting, or is being replaced; kubectl -n fingerpost get pod fingerpost-a tells"},
	} {
		if got := c.explain(errors.New("command terminated with exit code 1"), test.agent, said).Error(); got != test.want {
			t.Errorf("%+v: %s, want %s", test.agent, got, test.want)
		}
	}
}
