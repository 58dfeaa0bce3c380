package peer_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/callhistory"
	"github.com/fingerpost/fingerpost/agent/peer"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

// startWithHistory starts the agent of a node whose history is empty.
func startWithHistory(t *testing.T, node string) (*agent, *callhistory.History) {
	t.Helper()
	h := callhistory.New()
	return start(t, node, func(o *peer.Options) { o.History = h }), h
}

// call records that a workload on the node called a method.
func call(h *callhistory.History, caller string) {
	h.Use(callstats.Party{Namespace: "shop", Workload: "Deployment/" + caller}, callstats.Party{Namespace: "shop", Workload: "Deployment/cart"},
		"shop.v1.Cart/Get", time.Now())
}

func knows(h *callhistory.History, callers int) func() bool {
	return func() bool { return len(h.All("").Uses) == callers }
}

func TestReplacedNodeKnowsAgainWhoCalledWhat(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		const n = 4
		var agents []*agent
		var histories []*callhistory.History
		for i := range n {
			a, h := startWithHistory(t, fmt.Sprint("n", i))
			call(h, fmt.Sprint("web", i))
			agents, histories = append(agents, a), append(histories, h)
		}
		for _, a := range agents {
			a.exchange.SetMembers(members(agents))
		}
		for i, h := range histories {
			rig.Until(t, testTimeout, fmt.Sprintf("n%d knows the callers of all nodes", i), knows(h, n))
		}
		agents[0].stop()
		replaced, h := startWithHistory(t, "n0")
		agents[0] = replaced
		for _, a := range agents {
			a.exchange.SetMembers(members(agents))
		}
		rig.Until(t, testTimeout, "the new agent of n0 knows the callers of all nodes", knows(h, n))
	})
}

func TestAgentThatSharesNoHistoryIsNotAvoided(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a, h := startWithHistory(t, "n0")
		b, other := startWithHistory(t, "n1")
		call(other, "web")
		silent := newMaliciousPeer(t, "n2")
		silent.sync = sendMessages(&peerv1.SyncResponse{Complete: true})
		var asked atomic.Int32
		silent.fetch = func(context.Context, *peerv1.FetchRequest) (*peerv1.FetchResponse, error) {
			asked.Add(1)
			return &peerv1.FetchResponse{}, nil
		}
		silent.listen(t)
		for _, x := range []*agent{a, b} {
			x.exchange.SetMembers([]peer.Member{a.member(), b.member(), silent.member()})
		}
		rig.Until(t, testTimeout, "n0 knows what n1 knows", knows(h, 1))
		rig.Until(t, testTimeout, "n2 was asked", func() bool { return asked.Load() > 0 })
		for _, p := range a.exchange.Status() {
			if p.State == peer.StateBackoff || p.Reason != "" {
				t.Errorf("the peer is %+v", p)
			}
		}
	})
}
