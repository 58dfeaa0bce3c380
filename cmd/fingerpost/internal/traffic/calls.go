package traffic

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

// callRow holds the metrics for one caller, callee and method.
type callRow struct {
	Caller  callstats.Party `json:"caller"`
	Callee  callstats.Party `json:"callee"`
	Service string          `json:"service,omitempty"`
	Method  string          `json:"method"`
	figures
	Total  uint64 `json:"total"`
	Failed uint64 `json:"failed"` // out of Total
}

// calls holds the flags of "calls".
type calls struct {
	flags  agentclient.Flags
	output cli.Output
	unused unusedFlags
}

func newCalls(env *cli.Env) *cobra.Command {
	c := &calls{flags: agentclient.Flags{Env: env}}
	cmd := &cobra.Command{
		Use:   "calls [NAME...]",
		Short: "List calls by caller, callee and method",
		Long: `List calls by caller, callee and method, as reported by the callers' sidecars.
NAME is a calling or called workload, a service or a method. Without NAME, list
all calls from and to the namespace.

CALLS/S, SUCCESS, NOT OK and the latencies cover the last minute. SUCCESS is
defined as in "fingerpost top". The wide, json and yaml formats include earlier
calls: TOTAL and FAILED count all calls known to the agents.

With --unused, list the methods that were discovered by reflection but not called
in the last --days days. Agents remember the date of each method's last call,
even after the calling workload is deleted. Open streams count as calls. Notes
below the table, and "caveats" in -o json, show why a listed method may be in use.`,
		Example: `  # List calls from and to one workload
  fingerpost calls -n shop cart

  # List the methods of a service that were not called in 90 days
  fingerpost calls --unused --days 90 shop.v1.Cart

  # Draw the call graph with Graphviz
  fingerpost calls -A -o dot | dot -Tsvg > calls.svg`,
		RunE:              c.run,
		ValidArgsFunction: completeCallNames(&c.flags, bothSides),
	}
	c.flags.AddNamespace(cmd)
	c.unused.add(cmd)
	c.output.AddFormats(cmd, "table", "wide", "json", "yaml", "dot")
	return cmd
}

func bothSides(r *callstats.Row) []side { return []side{callerOf(r), calleeOf(r)} }

func (c *calls) run(cmd *cobra.Command, args []string) error {
	if err := c.output.Check(); err != nil {
		return err
	}
	if err := c.unused.check(cmd, &c.output); err != nil {
		return err
	}
	src, err := c.flags.Open(cmd)
	if err != nil {
		return err
	}
	defer src.Close()
	if c.unused.isSet {
		return c.unused.print(cmd, src, &c.output, args)
	}
	return c.print(cmd, src, args)
}

func (c *calls) print(cmd *cobra.Command, src *agentclient.Source, args []string) error {
	all, err := getReports(cmd.Context(), src)
	if err != nil {
		return err
	}
	m := newMatcher(src.Namespace, args)
	selected := selectRows(all, m, bothSides)
	missing := m.missing(describeNoCalls(src))
	rows, out := sumCalls(selected), cmd.OutOrStdout()
	if len(rows) == 0 && missing != nil {
		if lines := describeWithoutSidecar(findSilent(cmd.Context(), src, all), src.Namespace, args); len(lines) > 0 {
			return fmt.Errorf("%w; %s", missing, lines[0])
		}
		return missing
	}
	isEmpty := len(rows) == 0
	if c.output.Format == "table" || c.output.Format == "dot" {
		rows = slices.DeleteFunc(rows, func(r callRow) bool { return r.CallsPerSecond == 0 })
	}
	switch {
	case c.output.Format == "dot":
		err = printGraph(out, rows)
	case !c.output.IsTable():
		var body []byte
		if body, err = json.Marshal(rows); err == nil {
			err = c.output.PrintBody(out, body)
		}
	default:
		var columns cli.Columns[callRow]
		if err := columns.Print(out, callColumns(src.Namespace), rows, c.output.Format == "wide"); err != nil {
			return err
		}
		switch {
		case isEmpty:
			fmt.Fprintln(cmd.ErrOrStderr(), explainNoCalls(cmd.Context(), src, all))
		case len(rows) == 0:
			fmt.Fprintln(cmd.ErrOrStderr(), explainIdle(src))
		}
		problems := diagnosis.Merge(append(selectProblems(all, src.Namespace, args), callstats.DiagnoseCalls(selected)...))
		lines := append(cli.ProblemLines(problems), DescribeMissing(all, src.Namespace, time.Now())...)
		if len(rows) > 0 {
			lines = append(lines, describeWindow(all)...)
		}
		lines = append(lines, describeStatusInBody(selected, src.Namespace)...)
		silent := findSilent(cmd.Context(), src, all)
		err = printLines(out, append(lines, describeWithoutSidecar(silent, src.Namespace, args)...))
	}
	return errors.Join(err, missing)
}

// printLines prints notes below a table, separated from it by a blank line.
func printLines(out io.Writer, lines []string) error {
	if len(lines) > 0 {
		lines = append([]string{""}, lines...)
	}
	for _, line := range lines {
		if _, err := fmt.Fprintln(out, cli.EscapeControls(line)); err != nil {
			return err
		}
	}
	return nil
}

// sumCalls returns one row per caller, callee and method, summed over nodes and revisions.
func sumCalls(reports []callstats.Report) []callRow {
	type key struct {
		caller, callee  callstats.Party
		service, method string
	}
	workload := func(p callstats.Party) callstats.Party {
		return callstats.Party{Namespace: p.Namespace, Workload: p.Workload, Hidden: p.Hidden}
	}
	rows := []callRow{}
	for k, sum := range callstats.Group(reports, func(r *callstats.Row) key {
		return key{workload(r.Caller), workload(r.Callee), r.Service, r.Method}
	}) {
		rows = append(rows, callRow{k.caller, k.callee, k.service, k.method, newFigures(sum, reports), sum.Total, sum.TotalFailed})
	}
	slices.SortFunc(rows, func(a, b callRow) int {
		return cmp.Or(cmp.Compare(a.Caller.String(), b.Caller.String()), cmp.Compare(calledName(&a, ""), calledName(&b, "")), cmp.Compare(a.Method, b.Method), cmp.Compare(a.Service, b.Service))
	})
	return rows
}

func callColumns(namespace string) []cli.Column[callRow] {
	columns := []cli.Column[callRow]{
		{Head: "CALLER", Kind: cli.Name, Text: func(r *callRow) string { return shortParty(r.Caller, namespace) }},
		{Head: "CALLEE", Kind: cli.Name, Text: func(r *callRow) string { return calledName(r, namespace) }},
		{Head: "SERVICE", Kind: cli.WideIfAny, Text: func(r *callRow) string { return r.Service }},
		{Head: "METHOD", Kind: cli.Name, Text: func(r *callRow) string { return r.Method }},
	}
	columns = append(columns, figureColumns(func(r *callRow) *figures { return &r.figures }, cli.Wide)...)
	return append(columns,
		cli.Column[callRow]{Head: "TOTAL", Kind: cli.Wide, Text: func(r *callRow) string { return fmt.Sprint(r.Total) }},
		cli.Column[callRow]{Head: "FAILED", Kind: cli.Wide, Text: func(r *callRow) string { return fmt.Sprint(r.Failed) }})
}

// shortParty formats a workload, omitting its namespace if that is the selected namespace.
func shortParty(p callstats.Party, namespace string) string {
	return strings.TrimPrefix(p.String(), namespace+"/")
}

// calledName returns the called workload, or the dialed Service if the calls reached no endpoint.
func calledName(r *callRow, namespace string) string {
	switch {
	case r.Callee.Workload != "" || r.Callee.Hidden:
		return shortParty(r.Callee, namespace)
	case r.Service != "":
		of, name, _ := strings.Cut(r.Service, "/")
		return shortParty(callstats.Party{Namespace: of, Workload: "Service/" + name}, namespace)
	}
	return "unknown"
}

// printGraph prints a Graphviz DOT graph with one edge per caller and callee.
func printGraph(out io.Writer, rows []callRow) error {
	type pair struct{ caller, callee string }
	var pairs []pair
	sums := map[pair][]callRow{}
	for _, r := range rows {
		p := pair{r.Caller.String(), calledName(&r, "")}
		if sums[p] == nil {
			pairs = append(pairs, p)
		}
		sums[p] = append(sums[p], r)
	}
	var b strings.Builder
	b.WriteString("digraph calls {\n  rankdir=LR;\n  node [shape=box];\n")
	for _, p := range pairs {
		labels, attributes := []string{}, ""
		for _, r := range sums[p] {
			label := fmt.Sprintf("%s %s/s", r.Method, formatRate(r.CallsPerSecond))
			if r.CallsPerSecond > 0 && r.maxSuccess < 1 {
				attributes = ", color=red, fontcolor=red"
				if r.SuccessRate != nil {
					label += " " + formatShare(*r.SuccessRate)
				}
			}
			labels = append(labels, label)
		}
		fmt.Fprintf(&b, "  %s -> %s [label=%s%s];\n", quoteDOT(p.caller), quoteDOT(p.callee), quoteDOT(labels...), attributes)
	}
	b.WriteString("}\n")
	_, err := io.WriteString(out, b.String())
	return err
}

// quoteDOT joins lines into one quoted DOT string. It escapes them, because names come from untrusted callers.
func quoteDOT(lines ...string) string {
	escape := strings.NewReplacer(`\`, `\\`, `"`, `\"`)
	for i, line := range lines {
		lines[i] = escape.Replace(cli.EscapeControls(line))
	}
	return `"` + strings.Join(lines, `\n`) + `"`
}
