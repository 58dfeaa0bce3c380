package traffic

import (
	"bytes"
	"cmp"
	"context"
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
	"github.com/fingerpost/fingerpost/internal/notify"
)

// topInterval is the refresh interval. It matches the sidecars' reporting interval.
const topInterval = 5 * time.Second

// top holds the flags of "top".
type top struct {
	flags  agentclient.Flags
	output cli.Output
	by     string
	sort   string
	watch  bool
	width  int // of the terminal while the table refreshes, or else 0
}

// topRow holds the metrics of one callee.
type topRow struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"` // workload, service, method, revision or pod
	figures
	*podFigures // nil unless the row is a pod
	// Proxyless has the calls of proxyless clients, which are not part of figures.
	Proxyless callstats.ProxylessRate `json:"proxyless,omitzero"`
}

// rate returns the calls per second of all clients.
func (r *topRow) rate() float64 { return r.CallsPerSecond + r.Proxyless.PerSecond }

// topNames maps each value of --by, except [byPod] and [byConnection], to a function that returns a row's group.
var topNames = map[string]func(*callstats.Row) string{
	"workload": (*callstats.Row).CalleeName,
	"service":  func(r *callstats.Row) string { return cmp.Or(serviceOf(r.Method), r.Method) },
	"method":   func(r *callstats.Row) string { return r.Method },
	"revision": func(r *callstats.Row) string { return cmp.Or(r.Callee.Revision, "unknown") },
}

// topOrders maps each value of --sort to a comparison. Ties are sorted by name.
var topOrders = map[string]func(a, b *topRow) int{
	"success": func(a, b *topRow) int { return cmp.Compare(a.maxSuccess, b.maxSuccess) },
	"calls":   func(a, b *topRow) int { return cmp.Compare(b.rate(), a.rate()) },
	"p50":     func(a, b *topRow) int { return cmp.Compare(b.P50, a.P50) },
	"p95":     func(a, b *topRow) int { return cmp.Compare(b.P95, a.P95) },
	"p99":     func(a, b *topRow) int { return cmp.Compare(b.P99, a.P99) },
	"name":    func(*topRow, *topRow) int { return 0 },
}

func newTop(env *cli.Env) *cobra.Command {
	t := &top{flags: agentclient.Flags{Env: env}}
	groups := []string{"workload", "service", "method", "revision", byPod, byConnection}
	orders := []string{"success", "calls", "p50", "p95", "p99", "name"}
	cmd := &cobra.Command{
		Use:   "top [NAME...]",
		Short: "Show request rate, success rate and latency",
		Long: `Show request rate, success rate and latency for the last minute, as reported by
the callers' sidecars. NAME is a called workload, service, method or revision.

A call counts as failed if its status is UNKNOWN, DEADLINE_EXCEEDED,
RESOURCE_EXHAUSTED, UNIMPLEMENTED, INTERNAL, UNAVAILABLE, DATA_LOSS, HTTP 429 or
HTTP 5xx, if a sidecar denied, shed or rate-limited it, or if its caller canceled
it after waiting for longer than the method normally takes. Statuses such as
NOT_FOUND count as successful, as do streams that delivered messages until their
caller ended them. SUCCESS omits other canceled calls, such as hedges. It is empty
for gRPC-Web and Connect streams, whose status sidecars do not see.
On a terminal, only -o wide shows the NOT OK column in full.
LAST FAILURE is the time since the latest failed call. Latencies exclude streams,
and denied, shed and rate-limited calls.
CROSS-ZONE is the estimated share of calls that went to a pod in another zone.
PROXYLESS has the calls of proxyless gRPC clients, which also count in CALLS/S.
They report no methods, statuses or latencies.

With --by pod, show each pod's share of its destination's calls, its load
balancing weight, and the reason for that weight. NAME can then also be a pod.
These figures are estimates from sampled calls.

A second table shows the connections that sidecars tunnel over mTLS or pass
through, such as those to a database. They do not count as calls. NAME can also be
their port. --by connection shows only that table, and selects it for -o json.

On a terminal, the table refreshes every 5 seconds until interrupted, and omits
minor columns that do not fit. Other output is printed once, unless you pass --watch.`,
		Example: `  # Watch all workloads in a namespace
  fingerpost top -n shop

  # Print one table with the methods of a workload, slowest first
  fingerpost top -n shop cart --by method --sort p99 --watch=false

  # Show how calls are balanced across the pods of a workload
  fingerpost top -n shop cart --by pod`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := t.output.Check(); err != nil {
				return err
			}
			if !slices.Contains(groups, t.by) {
				return cli.UsageError("invalid --by %q: must be %s", t.by, cli.Alternatives(groups))
			}
			if !slices.Contains(orders, t.sort) {
				return cli.UsageError("invalid --sort %q: must be %s", t.sort, cli.Alternatives(orders))
			}
			src, err := t.flags.Open(cmd)
			if err != nil {
				return err
			}
			defer src.Close()
			switch {
			case t.watch && t.output.IsTable() && cli.TerminalSize(cmd.OutOrStdout()) != nil:
				return t.refresh(cmd, src, args)
			case t.watch && cli.OnCommandLine(cmd, "watch"):
				return t.repeat(cmd, src, args)
			}
			return t.print(cmd, src, args)
		},
		ValidArgsFunction: completeCallNames(&t.flags, calleeSide),
	}
	t.flags.AddNamespace(cmd)
	t.output.AddForList(cmd)
	cmd.Flags().StringVar(&t.by, "by", groups[0], "group rows by "+cli.Alternatives(groups))
	cmd.Flags().StringVar(&t.sort, "sort", orders[0], "sort rows, worst first, by "+cli.Alternatives(orders))
	cmd.Flags().BoolVarP(&t.watch, "watch", "w", true, "refresh until interrupted; the default applies only to tables on a terminal")
	// FINGERPOST_WATCH is for the list commands, where the default is false.
	_ = cmd.Flags().SetAnnotation("watch", cli.OwnEnvironment, []string{""})
	cli.Complete(cmd, "by", groups...)
	cli.Complete(cmd, "sort", orders...)
	return cmd
}

func calleeSide(r *callstats.Row) []side { return []side{calleeOf(r)} }

// topResult holds the data for one table.
type topResult struct {
	rows          []topRow
	proxyless     []callstats.ProxylessRow
	connections   []callstats.ConnectionSum
	all, selected []callstats.Report // unfiltered, and filtered by the arguments
	missing       error              // lists the arguments that match no row
	podNotes      []string
	problems      []diagnosis.Problem
}

func (a *topResult) isEmpty() bool { return len(a.rows)+len(a.connections) == 0 }

// notes returns the lines to print below the table.
func (a *topResult) notes(namespace string) []string {
	lines := slices.Concat(cli.ProblemLines(diagnosis.Merge(a.problems)), a.podNotes,
		describeStatusInBody(a.selected, namespace), describeProxyless(a.proxyless, namespace),
		DescribeMissing(a.all, namespace, time.Now()))
	if len(a.rows) > 0 {
		lines = append(lines, describeWindow(a.all)...)
	}
	return lines
}

// load fetches the reports, and filters and sorts the rows.
func (t *top) load(ctx context.Context, src *agentclient.Source, args []string) (*topResult, error) {
	all, err := getReports(ctx, src)
	if err != nil {
		return nil, err
	}
	a, m := &topResult{all: all}, newMatcher(src.Namespace, args)
	a.problems = selectProblems(all, src.Namespace, args)
	if t.by == byConnection {
		a.connections = selectConnections(all, m)
		a.problems = append(a.problems, callstats.DiagnoseConnections(a.connections)...)
		a.missing = m.missing("no connections reported")
		return a, nil
	}
	if t.by == "workload" && t.output.IsTable() {
		a.connections = selectConnections(all, m)
	}
	a.selected, a.proxyless = selectRows(all, m, calleeSide), selectProxyless(all, m)
	a.problems = slices.Concat(a.problems, callstats.DiagnoseCalls(a.selected), callstats.DiagnoseConnections(a.connections))
	a.missing = m.missing(describeNoCalls(src))
	if t.by != byPod {
		a.group(topNames[t.by])
		a.addProxyless(topNames[t.by])
	} else if err := a.loadPods(ctx, src, args); err != nil {
		return nil, err
	}
	if t.by != byPod && t.output.IsTable() {
		demoted := selectPods(getDemoted(ctx, src), all, newMatcher(src.Namespace, args))
		a.problems = append(a.problems, callstats.DiagnosePods(demoted)...)
	}
	order := topOrders[t.sort]
	slices.SortStableFunc(a.rows, func(a, b topRow) int {
		return cmp.Or(order(&a, &b), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return a, nil
}

// group sets the rows to the sums of the selected reports, by name.
func (a *topResult) group(name func(*callstats.Row) string) {
	type key struct{ namespace, name string }
	keyOf := func(r *callstats.Row) key { return key{calleeOf(r).namespace, name(r)} }
	a.rows = []topRow{}
	for k, sum := range callstats.Group(a.selected, keyOf) {
		if sum.Minute > 0 {
			a.rows = append(a.rows, topRow{Namespace: k.namespace, Name: k.name, figures: newFigures(sum, a.all)})
		}
	}
}

// print prints the rows once.
func (t *top) print(cmd *cobra.Command, src *agentclient.Source, args []string) error {
	a, err := t.load(cmd.Context(), src, args)
	if err != nil {
		return err
	}
	if a.isEmpty() && a.missing != nil {
		return errors.Join(printLines(cmd.ErrOrStderr(), cli.ProblemLines(a.problems)), a.missing)
	}
	if !t.output.IsTable() {
		var rows any = a.rows
		if t.by == byConnection {
			rows = a.connections
		}
		body, err := json.Marshal(rows)
		if err != nil {
			return err
		}
		return errors.Join(t.output.PrintBody(cmd.OutOrStdout(), body), a.missing)
	}
	if err := t.printTables(cmd.OutOrStdout(), src, a); err != nil {
		return err
	}
	if a.isEmpty() {
		fmt.Fprintln(cmd.ErrOrStderr(), t.explainEmpty(cmd.Context(), src, a.all))
	}
	return errors.Join(printLines(cmd.OutOrStdout(), a.notes(src.Namespace)), a.missing)
}

// repeat appends the rows to the output every topInterval until the command is interrupted. Only the first error is
// fatal.
func (t *top) repeat(cmd *cobra.Command, src *agentclient.Source, args []string) error {
	if err := t.print(cmd, src, args); err != nil {
		return err
	}
	separator := map[string]string{"table": "\n", "wide": "\n", "yaml": "---\n"}[t.output.Format]
	for ctx := cmd.Context(); notify.Sleep(ctx, topInterval); {
		if _, err := io.WriteString(cmd.OutOrStdout(), separator); err != nil {
			return err
		}
		if err := t.print(cmd, src, args); err != nil && ctx.Err() == nil {
			fmt.Fprintf(cmd.ErrOrStderr(), "fingerpost: %s; retrying\n", cli.OneLine(err))
		}
	}
	return nil
}

// printTables prints the calls and then the connections, and omits a table that only the other one fills.
func (t *top) printTables(out io.Writer, src *agentclient.Source, a *topResult) error {
	if len(a.connections) == 0 && t.by != byConnection {
		return t.printTable(out, src, a.rows)
	}
	if len(a.rows) > 0 {
		if err := t.printTable(out, src, a.rows); err != nil {
			return err
		}
		fmt.Fprintln(out)
	}
	return printConnections(out, src.Namespace, a.connections, t.output.Format == "wide")
}

func (t *top) printTable(out io.Writer, src *agentclient.Source, rows []topRow) error {
	columns := cli.Columns[topRow]{
		Width:    t.width,
		Optional: []string{"P95", "LAST FAILURE", "P50", "CROSS-ZONE", "TLS", "DESTINATION", "CALLS/S"},
	}
	list := []cli.Column[topRow]{{Head: strings.ToUpper(t.by), Kind: cli.Name, Text: func(r *topRow) string { return r.Name }}}
	if src.Namespace == "" {
		list = slices.Insert(list, 0, cli.Column[topRow]{Head: "NAMESPACE", Text: func(r *topRow) string { return r.Namespace }})
	}
	rest := figureColumns(func(r *topRow) *figures { return &r.figures }, cli.Plain)
	rest[0].Text = func(r *topRow) string { return formatRate(r.rate()) }
	rest = slices.Insert(rest, len(rest)-1, proxylessColumn) // the last column takes the remaining width
	if t.by == byPod {
		rest = podColumns(rest)
	}
	return columns.Print(out, append(list, rest...), rows, t.output.Format == "wide")
}

// explainEmpty returns a one-line explanation of an empty table.
func (t *top) explainEmpty(ctx context.Context, src *agentclient.Source, all []callstats.Report) string {
	if t.by == byConnection {
		return "no tunneled or passed-through connections" + inNamespace(src.Namespace) + " in the last minute"
	}
	selected := selectRows(all, newMatcher(src.Namespace, nil), calleeSide)
	switch sum := callstats.Group(selected, func(*callstats.Row) bool { return true })[true]; {
	case sum == nil:
		return explainNoCalls(ctx, src, all)
	case t.by == byPod && sum.Minute > 0:
		return "no per-pod metrics" + inNamespace(src.Namespace) + ": " + poolConditions
	}
	return explainIdle(src)
}

// refresh redraws the table in place until the command is interrupted.
func (t *top) refresh(cmd *cobra.Command, src *agentclient.Source, args []string) error {
	ctx, out := cmd.Context(), cmd.OutOrStdout()
	warnings := src.KeepWarnings()
	tick := time.NewTicker(topInterval)
	defer tick.Stop()
	var shown bytes.Buffer // the last table
	for {
		size := cmp.Or(cli.TerminalSize(out), &cli.ScreenSize{}) // the terminal may have been resized
		t.width = size.Width
		a, err := t.load(ctx, src, args)
		if ctx.Err() != nil {
			return nil
		}
		var notes []string
		if err != nil {
			if shown.Len() == 0 {
				return err
			}
			notes = []string{cli.OneLine(err) + "; retrying"}
		} else {
			if shown.Len() == 0 { // scroll the existing content out of the way
				fmt.Fprint(out, strings.Repeat("\n", size.Height))
			}
			shown.Reset()
			fmt.Fprintf(&shown, "calls in the last minute, as of %s\n\n", time.Now().Format(time.TimeOnly))
			if err := t.printTables(&shown, src, a); err != nil {
				return err
			}
			if a.isEmpty() {
				notes = append(notes, t.explainEmpty(ctx, src, a.all))
			}
			if a.missing != nil {
				notes = append(notes, a.missing.Error())
			}
			notes = append(notes, a.notes(src.Namespace)...)
		}
		if err := drawFrame(out, size, shown.String(), append(warnings(), notes...)); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// drawFrame overwrites the screen with a table and notes. Table lines are truncated and notes are wrapped. Rows that do
// not fit are replaced by a count.
func drawFrame(out io.Writer, size *cli.ScreenSize, table string, notes []string) error {
	lines := strings.Split(strings.TrimSuffix(table, "\n"), "\n")
	width, height := 80, 24
	if size.Width > 0 && size.Height > 0 { // 0 means unknown
		width, height = size.Width, size.Height
	}
	var wrapped []string
	for _, note := range notes {
		wrapped = append(wrapped, cli.Wrap(note, width)...)
	}
	if notes = wrapped; len(notes) > 0 {
		notes = slices.Insert(notes, 0, "")
	}
	const minLines = 6 // table lines that take priority over notes
	notes = notes[:min(len(notes), max(0, height-1-minLines))]
	if room := height - 1 - len(notes); len(lines) > room {
		room = max(room, 2)
		hidden := len(lines) - room + 1
		lines = append(lines[:room-1:room-1], fmt.Sprintf("… and %d more rows", hidden))
	}
	var b strings.Builder
	b.WriteString("\x1b[H") // move the cursor to the top left
	for _, line := range append(lines, notes...) {
		text := []rune(cli.EscapeControls(line))
		if len(text) > width {
			text = append(text[:width-1], '…')
		}
		b.WriteString(string(text) + "\x1b[K\r\n") // clear to the end of the line
	}
	b.WriteString("\x1b[J") // clear to the end of the screen
	_, err := io.WriteString(out, b.String())
	return err
}
