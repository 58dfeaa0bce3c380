package inspect

import (
	"fmt"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/testing/golden"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

func checkSummary(t *testing.T, name string, s *cli.Summary) {
	t.Helper()
	var out strings.Builder
	if err := s.Print(&out); err != nil {
		t.Fatal(err)
	}
	golden.Check(t, "testdata/summary-"+name+".golden", out.String())
}

func TestStatusOfALargeCluster(t *testing.T) {
	var r statusReport
	for i := range 200 {
		r.rows = append(r.rows, statusRow{Value: agent.Status{
			Node:       fmt.Sprint("n", i),
			Version:    "v1.2.3",
			Source:     agent.Source{Kind: "kube", Synced: true},
			Gate:       "open",
			Pods:       3000,
			Proxies:    2,
			Components: map[string]health.State{"tls": health.Off(health.Disabled, "no controller")},
		}})
	}
	checkSummary(t, "status-healthy", r.summarize())

	undersized := diagnosis.SidecarUndersized.Raise("1 sidecar needs more CPU").In(health.Sizing)
	r.rows[0].Value.Problems = []agent.Problem{undersized}
	checkSummary(t, "status-degraded", r.summarize())

	for i := range 50 {
		failure := agent.Failure{Feature: health.Redirect, Message: "no cgroup v2", Fix: "mount it"}
		r.rows[i+1].Value.Problems = []agent.Problem{failure.Problem()}
		rejected := diagnosis.ConfigRejected.Raise("%s rejected by clients", format.Plural(i+1, "update"))
		r.rows[i+100].Value.Problems = []agent.Problem{rejected.Advising("run fingerpost proxies -A to find the clients")}
		r.unread = append(r.unread, fmt.Sprintf("the agent on node m%d did not respond", i))
	}
	r.rows[199].Value.NodesLost = []string{"m0"}
	r.rows[199].Value.Problems = r.rows[199].Value.Health().AgentProblems()
	r.failing = []agents.Failing{{Node: "n7", Pod: "fingerpost-x", Reason: "container agent is in CrashLoopBackOff"}}
	checkSummary(t, "status-unhealthy", r.summarize())
}

func TestExplanationOfALargeWorkload(t *testing.T) {
	e := explanation{
		Explanation: agent.Explanation{Verdict: "Deployment/cart serves shop.v1.Cart with 200 pods"},
		Highlights:  []adminapi.Highlight{{What: "reported", Says: "9 calls from one node"}},
	}
	e.replaceHighlights([]adminapi.Highlight{{What: "reported", Says: "90 calls from all nodes"}})
	checkSummary(t, "explain-healthy", e.summarize())

	e.SetFailing("3 of 90 calls in the last minute failed with INTERNAL")
	checkSummary(t, "explain-failing", e.summarize())

	for i := range 200 {
		e.Highlights = append(e.Highlights, adminapi.Highlight{
			What: "weight", Says: fmt.Sprintf("shop/cart-%d: 30%%, slow", i), IsWarning: true, Next: diagnosis.PodImpaired.Remedy,
		})
	}
	s := e.summarize()
	s.AddProblems(cli.UnreadProblems([]string{"the agent on node n2 did not respond", "the agent on node n2 did not respond"}))
	checkSummary(t, "explain-slow", s)
}
