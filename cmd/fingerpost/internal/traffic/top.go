package traffic

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// topInterval is the time between two tables on a terminal. Sidecars report as often.
const topInterval = 5 * time.Second

// top is the command top.
type top struct {
	flags  agentclient.Flags
	output cli.Output
	by     string
	sort   string
	once   bool
}

// topRow has the figures of what is called.
type topRow struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"` // of the workload, service, method or revision
	figures
}

// topNames return the name of what a row's calls called, by the value of --by.
var topNames = map[string]func(*callstats.Row) string{
	"workload": func(r *callstats.Row) string {
		service := ""
		if r.Service != "" {
			service = "Service" + r.Service[strings.IndexByte(r.Service, '/'):]
		}
		return cmp.Or(r.Callee.Workload, service, serviceOf(r.Method), "unknown")
	},
	"service":  func(r *callstats.Row) string { return cmp.Or(serviceOf(r.Method), r.Method) },
	"method":   func(r *callstats.Row) string { return r.Method },
	"revision": func(r *callstats.Row) string { return cmp.Or(r.Callee.Revision, "unknown") },
}

// topOrders compare rows, by the value of --sort. Rows that are equal are sorted by name.
var topOrders = map[string]func(a, b *topRow) int{
	"success": func(a, b *topRow) int { return cmp.Compare(a.SuccessRate, b.SuccessRate) },
	"calls":   func(a, b *topRow) int { return cmp.Compare(b.CallsPerSecond, a.CallsPerSecond) },
	"p50":     func(a, b *topRow) int { return cmp.Compare(b.P50, a.P50) },
	"p95":     func(a, b *topRow) int { return cmp.Compare(b.P95, a.P95) },
	"p99":     func(a, b *topRow) int { return cmp.Compare(b.P99, a.P99) },
	"name":    func(*topRow, *topRow) int { return 0 },
}

func newTop(env *cli.Env) *cobra.Command {
	t := &top{flags: agentclient.Flags{Env: env}}
	groups, orders := []string{"workload", "service", "method", "revision"}, []string{"success", "calls", "p50", "p95", "p99", "name"}
	cmd := &cobra.Command{
		Use:   "top [NAME...]",
		Short: "Show success rate, calls a second and latencies of what is called",
		Long: `Show success rate, calls a second and latencies of what is called, for the last minute, as the
callers' sidecars report them. NAME is that of a workload, a service, a method or a revision that is called.

A call fails with UNKNOWN, DEADLINE_EXCEEDED, UNIMPLEMENTED, INTERNAL, UNAVAILABLE, DATA_LOSS or an HTTP
status 5xx. Other answers, such as NOT_FOUND, do not lower the success rate, nor do calls that their caller
gave up; column NOT OK counts them too. If it is cut, -o wide has all of it.

LAST FAILURE says how long ago the last call failed: after a repair it grows.

On a terminal the table is refreshed until Ctrl-C.`,
		Example: `  fingerpost top
  fingerpost top cart --by method --once`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := t.output.Check(); err != nil {
				return err
			}
			if !slices.Contains(groups, t.by) {
				return cli.UsageError("--by %q: say %s", t.by, strings.Join(groups, ", "))
			}
			if !slices.Contains(orders, t.sort) {
				return cli.UsageError("--sort %q: say %s", t.sort, strings.Join(orders, ", "))
			}
			src, err := t.flags.Open(cmd)
			if err != nil {
				return err
			}
			defer src.Close()
			if size := terminalSize(cmd.OutOrStdout()); size != nil && t.output.IsTable() && !t.once {
				return t.refresh(cmd, src, args)
			}
			return t.print(cmd, src, args)
		},
		ValidArgsFunction: completeCallNames(&t.flags, calleeSide),
	}
	t.flags.AddNamespace(cmd)
	t.output.AddForList(cmd)
	cmd.Flags().StringVar(&t.by, "by", groups[0], "one row for each "+strings.Join(groups, ", "))
	cmd.Flags().StringVar(&t.sort, "sort", orders[0], "order of the rows: the worst "+strings.Join(orders, ", ")+" first")
	cmd.Flags().BoolVar(&t.once, "once", false, "print one table, also on a terminal")
	cli.Complete(cmd, "by", groups...)
	cli.Complete(cmd, "sort", orders...)
	return cmd
}

func calleeSide(r *callstats.Row) []side { return []side{calleeOf(r)} }

// topAnswer is what there is to show.
type topAnswer struct {
	rows          []topRow
	all, selected []callstats.Report // with the rows of all calls, and with those that the arguments select
	missing       error              // says which arguments name nothing
}

// notes are the lines below the table.
func (a *topAnswer) notes(namespace string) []string {
	lines := append(describeRevisions(a.selected, namespace), DescribeMissing(a.all, namespace, time.Now())...)
	if len(a.rows) > 0 {
		lines = append(lines, describeBegin(a.all)...)
	}
	return lines
}

// load asks for reports, and selects and sorts what to show.
func (t *top) load(ctx context.Context, src *agentclient.Source, args []string) (*topAnswer, error) {
	all, err := getReports(ctx, src)
	if err != nil {
		return nil, err
	}
	selection := callSelection{calleeSide, src.Namespace, args}
	selected, missing := selection.apply(all)
	type key struct{ namespace, name string }
	name, rows := topNames[t.by], []topRow{}
	for k, sum := range callstats.Group(selected, func(r *callstats.Row) key { return key{calleeOf(r).namespace, name(r)} }) {
		if sum.Minute > 0 {
			rows = append(rows, topRow{k.namespace, k.name, newFigures(sum, all)})
		}
	}
	order := topOrders[t.sort]
	slices.SortFunc(rows, func(a, b topRow) int {
		return cmp.Or(order(&a, &b), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return &topAnswer{rows, all, selected, missing}, nil
}

// print prints the rows once.
func (t *top) print(cmd *cobra.Command, src *agentclient.Source, args []string) error {
	a, err := t.load(cmd.Context(), src, args)
	if err != nil {
		return err
	}
	if len(a.rows) == 0 && a.missing != nil {
		return a.missing
	}
	if !t.output.IsTable() {
		body, err := json.Marshal(a.rows)
		if err != nil {
			return err
		}
		return errors.Join(t.output.PrintBody(cmd.OutOrStdout(), body), a.missing)
	}
	if err := t.printTable(cmd.OutOrStdout(), src, a.rows); err != nil {
		return err
	}
	if len(a.rows) == 0 {
		fmt.Fprintln(cmd.ErrOrStderr(), t.explainEmpty(cmd.Context(), src, a.all))
	}
	return errors.Join(printLines(cmd.OutOrStdout(), a.notes(src.Namespace)), a.missing)
}

func (t *top) printTable(out io.Writer, src *agentclient.Source, rows []topRow) error {
	var columns cli.Columns[topRow]
	list := []cli.Column[topRow]{{Head: strings.ToUpper(t.by), Kind: cli.Name, Text: func(r *topRow) string { return r.Name }}}
	if src.Namespace == "" {
		list = slices.Insert(list, 0, cli.Column[topRow]{Head: "NAMESPACE", Text: func(r *topRow) string { return r.Namespace }})
	}
	list = append(list, figureColumns(func(r *topRow) *figures { return &r.figures }, cli.Plain)...)
	return columns.Print(out, list, rows, t.output.Format == "wide")
}

// explainEmpty says why there is no row.
func (t *top) explainEmpty(ctx context.Context, src *agentclient.Source, all []callstats.Report) string {
	selection := callSelection{calleeSide, src.Namespace, nil}
	selected, _ := selection.apply(all)
	if slices.ContainsFunc(selected, func(r callstats.Report) bool { return len(r.Rows) > 0 }) {
		return explainIdle(src.Namespace)
	}
	return explainNoCalls(ctx, src, all)
}

// refresh prints the rows in place again and again, until the command is interrupted.
func (t *top) refresh(cmd *cobra.Command, src *agentclient.Source, args []string) error {
	ctx, out := cmd.Context(), cmd.OutOrStdout()
	warnings := src.KeepWarnings()
	tick := time.NewTicker(topInterval)
	defer tick.Stop()
	var shown bytes.Buffer // the last table
	for {
		size := cmp.Or(terminalSize(out), &unix.Winsize{}) // it may have changed
		a, err := t.load(ctx, src, args)
		if ctx.Err() != nil {
			return nil
		}
		var notes []string
		if err != nil {
			if shown.Len() == 0 {
				return err
			}
			notes = []string{cli.OneLine(err) + "; it is tried again"}
		} else {
			if shown.Len() == 0 { // what the terminal shows must not be lost
				fmt.Fprint(out, strings.Repeat("\n", int(size.Row)))
			}
			shown.Reset()
			fmt.Fprintf(&shown, "calls of the last minute, at %s\n\n", time.Now().Format(time.TimeOnly))
			if err := t.printTable(&shown, src, a.rows); err != nil {
				return err
			}
			if len(a.rows) == 0 {
				notes = append(notes, t.explainEmpty(ctx, src, a.all))
			}
			if a.missing != nil {
				notes = append(notes, a.missing.Error())
			}
			notes = append(notes, a.notes(src.Namespace)...)
		}
		if err := drawFrame(out, size, shown.String(), append(notes, warnings()...)); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// terminalSize returns the size of the terminal that a command writes to; nil if it writes to something else.
func terminalSize(out io.Writer) *unix.Winsize {
	f, ok := out.(*os.File)
	if !ok {
		return nil
	}
	size, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ)
	if err != nil {
		return nil
	}
	return size
}

// drawFrame draws a table and notes over what the terminal shows. Rows that do not fit are counted. Lines of the table are cut
// at the edge, and notes are broken.
func drawFrame(out io.Writer, size *unix.Winsize, table string, notes []string) error {
	lines := strings.Split(strings.TrimSuffix(table, "\n"), "\n")
	width, height := 80, 24
	if size.Col > 0 && size.Row > 0 { // 0: the terminal does not know
		width, height = int(size.Col), int(size.Row)
	}
	var wrapped []string
	for _, note := range notes {
		wrapped = append(wrapped, cli.Wrap(note, width)...)
	}
	if notes = wrapped; len(notes) > 0 {
		notes = slices.Insert(notes, 0, "")
	}
	const least = 6 // lines of the table that are shown before all notes
	notes = notes[:min(len(notes), max(0, height-1-least))]
	if room := height - 1 - len(notes); len(lines) > room {
		room = max(room, 2)
		hidden := len(lines) - room + 1
		lines = append(lines[:room-1:room-1], fmt.Sprintf("… and %d more rows", hidden))
	}
	var b strings.Builder
	b.WriteString("\x1b[H") // to the first line
	for _, line := range append(lines, notes...) {
		text := []rune(cli.EscapeControls(line))
		b.WriteString(string(text[:min(len(text), width)]) + "\x1b[K\r\n") // and clear the rest of the line
	}
	b.WriteString("\x1b[J") // clear what is below
	_, err := io.WriteString(out, b.String())
	return err
}
