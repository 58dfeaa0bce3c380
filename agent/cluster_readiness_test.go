//go:build linux

package agent

import (
	"testing"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/syncstate"
)

func TestStartingAgentHoldsRedirectedCalls(t *testing.T) {
	a := &Agent{stages: syncstate.New(nil, nil)}
	if r := a.clusterReadiness("prod", "to/127.1.2.3/shop.Cart"); r.Reason == "" || r.Wait == 0 || r.Ready != a.stages.Ready() {
		t.Errorf("readiness is %+v, want a wait until the agent is ready", r)
	}
}
