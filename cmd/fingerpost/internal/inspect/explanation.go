package inspect

import (
	"cmp"
	"io"
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/traffic"
	"github.com/fingerpost/fingerpost/internal/adminapi"
)

// explanation is an agent's response to a query with [adminapi.HighlightsParam].
type explanation struct {
	agent.Explanation
	Highlights []adminapi.Highlight `json:"highlights"`
}

func printExplanation(
	cmd *cobra.Command, src *agentclient.Source, output *cli.Output, endpoint *adminapi.Endpoint, query url.Values,
) error {
	if output.IsTable() {
		query.Set(adminapi.HighlightsParam, "true")
	}
	unread := func() []string { return nil }
	if output.IsShort() {
		unread = src.KeepWarnings()
	}
	response, err := adminapi.Get[adminapi.Raw[explanation]](cmd.Context(), src, endpoint, query)
	if err != nil {
		printWarnings(cmd, unread())
		return err
	}
	e, out := &response.Value, cmd.OutOrStdout()
	if endpoint != adminapi.ExplainCall {
		e.replaceHighlights(traffic.AddReports(cmd.Context(), src, endpoint.Object, query, &e.Explanation))
		if response.JSON, err = adminapi.Override(response.JSON, e.Explanation); err != nil {
			return err
		}
	}
	switch {
	case output.IsShort():
		s := e.summarize()
		s.AddProblems(cli.UnreadProblems(unread()))
		return s.Print(out)
	case output.IsTable():
		return e.printWide(out)
	}
	return output.PrintBody(out, response.JSON)
}

// replaceHighlights adds highlights, and removes the agent's highlights with the same labels.
func (e *explanation) replaceHighlights(newer []adminapi.Highlight) {
	e.Highlights = append(slices.DeleteFunc(e.Highlights, func(h adminapi.Highlight) bool {
		return slices.ContainsFunc(newer, func(n adminapi.Highlight) bool { return n.What == h.What })
	}), newer...)
}

func (e *explanation) summarize() *cli.Summary {
	s := &cli.Summary{Verdict: []string{e.Verdict}, Next: cmp.Or(e.advice(), e.stepsForWarnings())}
	if e.Failing != "" {
		configured := e.Explanation
		configured.SetFailing("")
		s.Verdict = []string{"FAILING: " + e.Failing, "Configuration: " + configured.Verdict}
	}
	for _, h := range e.Highlights {
		switch {
		case s.InVerdict(h.Says):
		case h.IsWarning:
			s.Warn(h.What, h.Says, "review the warnings below")
		default:
			s.Add(h.What, h.Says)
		}
	}
	return s
}

// advice returns the agent's advice for the verdict, or "" if the verdict requires no action.
func (e *explanation) advice() string {
	return e.joinSteps(func(h adminapi.Highlight) bool { return h.What == "" })
}

// stepsForWarnings returns the next steps for a verdict without advice, or "" if nothing is wrong.
func (e *explanation) stepsForWarnings() string {
	steps := e.joinSteps(func(h adminapi.Highlight) bool { return h.IsWarning })
	if steps == "" && e.Failing != "" {
		return "run fingerpost tap --failed to see the failed calls"
	}
	return steps
}

// joinSteps joins the first distinct next steps of the matching highlights.
func (e *explanation) joinSteps(matches func(adminapi.Highlight) bool) string {
	const limit = 3
	var steps []string
	for _, h := range e.Highlights {
		if matches(h) && h.Next != "" && len(steps) < limit && !slices.Contains(steps, h.Next) {
			steps = append(steps, h.Next)
		}
	}
	return strings.Join(steps, "; ")
}

// printWide prints every fact on one line. The steps for warnings replace advice that requires no action.
func (e *explanation) printWide(out io.Writer) error {
	w := cli.NewTable(out)
	w.Row(e.Verdict)
	next := cmp.Or(e.advice(), e.stepsForWarnings())
	if next != "" {
		w.Row("Next: " + next)
	}
	for _, f := range e.Facts {
		if f.What == "do" && e.advice() == "" {
			f.Says = cmp.Or(next, f.Says)
		}
		w.Row("  "+f.What, f.Says)
	}
	return w.Flush()
}
