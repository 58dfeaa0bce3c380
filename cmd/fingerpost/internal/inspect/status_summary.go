package inspect

import (
	"fmt"
	"maps"
	"slices"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

// problemsOfAgents merges the problems of the agents.
func problemsOfAgents(rows []statusRow) []diagnosis.Problem {
	var all []diagnosis.Problem
	for i := range rows {
		all = append(all, diagnosis.OnNode(rows[i].Value.Node, rows[i].Value.Problems)...)
	}
	return diagnosis.Merge(all)
}

// statusReport has the agents that "status" shows, and the reasons why others are missing.
type statusReport struct {
	rows    []statusRow
	failing []agents.Failing
	unread  []string
	// isSingle is set if the user asked for one agent. There is then exactly one row.
	isSingle bool
}

func (r *statusReport) summarize() *cli.Summary {
	s := &cli.Summary{Verdict: []string{r.verdict()}}
	s.AddProblems(r.problems())
	versions, proxies, idle, pods := map[string]bool{}, 0, 0, 0
	for i := range r.rows {
		a := &r.rows[i].Value
		versions[a.Version], proxies, idle, pods = true, proxies+a.Proxies, idle+a.Idle, max(pods, a.Pods)
	}
	delete(versions, "")
	if len(versions) > 0 {
		s.Add("version", format.Abbreviate(slices.Sorted(maps.Keys(versions))))
	}
	s.Add("pods", fmt.Sprint(pods))
	s.Add("proxies", fmt.Sprintf("%d connected, %d idle", proxies, idle))
	if r.isSingle && idle > 0 {
		s.Add("idle", describeIdle(&r.rows[0].Value))
	}
	return s
}

// verdict starts with UNHEALTHY exactly if --check fails.
func (r *statusReport) verdict() string {
	healthy := 0
	for i := range r.rows {
		if r.rows[i].Value.Trouble() == "" {
			healthy++
		}
	}
	text := fmt.Sprintf("%d of %s healthy", healthy, format.Plural(len(r.rows), "agent"))
	switch {
	case r.isSingle && healthy == 1:
		text = "the agent on node " + r.rows[0].Value.Node + " is healthy"
	case r.isSingle:
		text = "the agent on node " + r.rows[0].Value.Node + " has problems"
	case healthy == len(r.rows) && len(r.failing)+len(r.unread) == 0:
		text = fmt.Sprintf("all agents are healthy (%d of %[1]d)", healthy)
	case healthy == len(r.rows):
		text = format.Plural(healthy, "agent") + " healthy"
	}
	if n := len(r.failing); n > 0 {
		text += "; " + format.Plural(n, "pod") + " failed to start"
	}
	if n := len(r.unread); n > 0 {
		text += "; " + format.Plural(n, "agent") + " did not respond"
	}
	if healthy < len(r.rows) || len(r.failing)+len(r.unread) > 0 {
		return "UNHEALTHY: " + text
	}
	return "OK: " + text
}

// problems returns the problems of the agents, and the reasons why agents are missing.
func (r *statusReport) problems() []diagnosis.Problem {
	all := cli.UnreadProblems(r.unread)
	for _, f := range r.failing {
		all = append(all, f.Problem())
	}
	if r.isSingle {
		return diagnosis.Merge(append(all, r.rows[0].Value.Problems...))
	}
	return diagnosis.Merge(append(all, problemsOfAgents(r.rows)...))
}
