package inspect

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/text/suggest"
)

// watchInterval is the polling interval of --watch.
const watchInterval = 2 * time.Second

// listRun holds the flags of a list command.
type listRun[T any] struct {
	*list[T]
	flags  agentclient.Flags
	output cli.Output
	watch  bool
}

func (r *listRun[T]) addFlags(cmd *cobra.Command) {
	if r.clusterScoped {
		r.flags.Add(cmd)
	} else {
		r.flags.AddNamespace(cmd)
	}
	r.output.AddForList(cmd)
	cmd.Flags().BoolVarP(&r.watch, "watch", "w", false, "after listing, print rows as they change until interrupted")
}

func (r *listRun[T]) run(cmd *cobra.Command, args []string) error {
	if err := r.output.Check(); err != nil {
		return err
	}
	src, err := r.flags.Open(cmd)
	if err != nil {
		return err
	}
	defer src.Close()
	if r.clusterScoped {
		src.Namespace = ""
	}
	return r.printFrom(cmd, src, args)
}

// printFrom fetches and prints the rows that the arguments select.
func (r *listRun[T]) printFrom(cmd *cobra.Command, src *agentclient.Source, args []string) error {
	ctx, namespace := cmd.Context(), src.Namespace
	if slices.ContainsFunc(args, func(arg string) bool { return strings.Contains(arg, "/") }) {
		namespace = "" // the argument may name another namespace
	}
	all, err := r.fetch(ctx, src, namespace, args)
	if err != nil {
		return err
	}
	if rows, missing := r.selectRows(all, src.Namespace, args); namespace != "" && (len(rows) == 0 || missing != nil) {
		if all, err = r.fetch(ctx, src, "", args); err != nil { // for suggestions from other namespaces
			return err
		}
	}
	return r.print(cmd, src, args, all)
}

// print prints the rows in all that the arguments select.
func (r *listRun[T]) print(cmd *cobra.Command, src *agentclient.Source, args []string, all []row[T]) error {
	rows, missing := r.selectRows(all, src.Namespace, args)
	if len(rows) == 0 && len(args) > 0 && !r.watch {
		return missing
	}
	var columns cli.Columns[row[T]]
	var err error
	switch {
	case r.output.IsTable():
		err = r.printTable(cmd, src, &columns, rows)
		if len(rows) == 0 && !r.clusterScoped {
			if why := r.explainEmpty(cmd.Context(), src, all); why != "" {
				fmt.Fprintln(cmd.ErrOrStderr(), why)
			}
		}
	case r.watch:
		for i := range rows {
			err = errors.Join(err, r.output.PrintBody(cmd.OutOrStdout(), rows[i].raw))
		}
	default:
		err = r.printRaw(cmd.OutOrStdout(), rows)
	}
	if err != nil {
		return err
	}
	if !r.watch {
		return missing
	}
	return r.printChanges(cmd, src, args, &columns, rows)
}

// fetch is like getRows, but also adds the workload names that the arguments may refer to.
func (r *listRun[T]) fetch(ctx context.Context, src *agentclient.Source, namespace string, args []string) ([]row[T], error) {
	rows, err := r.getRows(ctx, src, namespace)
	if err == nil && len(args) > 0 && r.podOf != nil {
		r.addWorkloads(ctx, src, rows)
	}
	return rows, err
}

// explainEmpty returns a one-line explanation of an empty list, or "" if none is needed. all holds the rows of all
// namespaces.
func (r *listRun[T]) explainEmpty(ctx context.Context, src *agentclient.Source, all []row[T]) string {
	owners, err := ownersList.getRows(ctx, src, "")
	if err != nil {
		owners = nil
	}
	hasPods := slices.ContainsFunc(owners, func(o row[agent.OwnerView]) bool {
		return (src.Namespace == "" || o.namespace == src.Namespace) && len(o.Value.Pods) > 0
	})
	where := ""
	if src.Namespace != "" {
		where = " in namespace " + src.Namespace
	}
	switch {
	case hasPods && r.emptyHint != "":
		return fmt.Sprintf("no %s found%s: %s", r.noun, where, r.emptyHint)
	case src.Namespace == "" && !r.flags.AllNamespaces: // an agent without pods
		return ""
	case src.Namespace == "":
		return fmt.Sprintf("no %s found", r.noun)
	case hasPods:
		where = fmt.Sprintf("no %s found%s", r.noun, where)
	default:
		where = "no resources found" + where
		if meant := suggest.DidYouMean(src.Namespace, append(namespacesOf(all), namespacesOf(owners)...)); meant != "" {
			return where + meant
		}
	}
	if len(all) > 0 {
		where += "; use -A to show all namespaces"
	}
	return where
}

func (r *listRun[T]) printTable(cmd *cobra.Command, src *agentclient.Source, columns *cli.Columns[row[T]], rows []row[T]) error {
	if r.compare != nil {
		rows = slices.SortedStableFunc(slices.Values(rows), r.compare)
	}
	out := cmd.OutOrStdout()
	if err := columns.Print(out, r.visibleColumns(src, rows), rows, r.output.Format == "wide"); err != nil || r.notes == nil {
		return err
	}
	notes := r.notes(rows)
	if r.conclude != nil {
		notes = append(notes, r.conclude(rows, src.IsPartial())...)
	}
	for i, note := range notes {
		if i == 0 {
			fmt.Fprintln(out)
		}
		if _, err := fmt.Fprintln(out, cli.EscapeControls(note)); err != nil {
			return err
		}
	}
	return nil
}

// printRaw prints rows as the agent sent them.
func (r *listRun[T]) printRaw(out io.Writer, rows []row[T]) error {
	raw := make([]json.RawMessage, len(rows))
	for i := range rows {
		raw[i] = rows[i].raw
	}
	body, err := json.Marshal(raw)
	if err != nil {
		return err
	}
	return r.output.PrintBody(out, body)
}

// printChanges prints new and changed rows until the command is interrupted.
func (r *listRun[T]) printChanges(cmd *cobra.Command, src *agentclient.Source, args []string, columns *cli.Columns[row[T]], rows []row[T]) error {
	ctx, out := cmd.Context(), cmd.OutOrStdout()
	fingerprint := func(row *row[T]) string {
		if r.output.IsTable() {
			return columns.Fingerprint(row)
		}
		return string(row.raw)
	}
	last := map[string]string{}
	for i, id := range idsOf(rows) {
		last[id] = fingerprint(&rows[i])
	}
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()
	failed := false
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		all, err := r.fetch(ctx, src, "", args)
		if err != nil {
			if !failed && ctx.Err() == nil {
				fmt.Fprintf(cmd.ErrOrStderr(), "fingerpost: %s; retrying\n", cli.OneLine(err))
			}
			failed = true
			continue
		}
		failed = false
		rows, _ := r.selectRows(all, src.Namespace, args)
		now := map[string]string{}
		for i, id := range idsOf(rows) {
			now[id] = fingerprint(&rows[i])
			if last[id] == now[id] {
				continue
			}
			if r.output.IsTable() {
				err = columns.PrintRow(out, &rows[i])
			} else {
				err = r.output.PrintBody(out, rows[i].raw)
			}
			if err != nil {
				return err
			}
		}
		for id := range last {
			if _, ok := now[id]; !ok && r.output.IsTable() {
				fmt.Fprintln(out, cli.EscapeControls(id)+" removed")
			}
		}
		last = now
	}
}
