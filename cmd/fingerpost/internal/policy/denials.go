package policy

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/internal/text/shell"
)

func newDenials(env *cli.Env) *cobra.Command {
	return newCommand(&cobra.Command{
		Use:   "denials [NAMESPACE]",
		Short: "List calls that authorization policies denied or would deny",
		Long: `List, by caller and method, the calls that a namespace's policies deny now or
denied when the calls were made. The method TCP:PORT stands for the tunneled
connections to a port.

  CALLS        completed calls, or connections; + means that some were still open
  SHADOW       calls that were allowed only because of shadow mode
  DENIED       calls that failed with PERMISSION_DENIED, or closed connections
  IF ENFORCED  the decision of the current policies for such a call

The counts are - if only the caller reported the calls, because they used
plaintext or the server's node was removed.

The exit code is 1 if the namespace has no policies. Denied calls do not affect
the exit code.`,
		Example: `  # List denials since yesterday
  fingerpost authz denials -n shop --days 1`,
	}, env, (*run).denials, "table", "json", "yaml")
}

func (r *run) errNoPolicy() error {
	return fmt.Errorf("namespace %s has no %s; generate policies with %s",
		r.report.Namespace, authz.Kind, shell.Command("fingerpost authz propose -n %s", r.report.Namespace))
}

func (r *run) denials() error {
	shown := r.report
	shown.Rows = slices.DeleteFunc(slices.Clone(shown.Rows), func(row authz.Row) bool { return row.Permitted && row.Refused+row.ShadowRefused == 0 })
	if len(shown.Policies)+len(shown.Rows) == 0 {
		return r.errNoPolicy()
	}
	r.warnInvalid()
	r.warnIncomplete(r.targets())
	r.warnUnevaluated()
	r.warnPlaintextCallers()
	if !r.output.IsTable() {
		return r.print(shown)
	}
	if len(shown.Rows) == 0 {
		calls := 0
		for _, row := range r.report.Rows {
			calls += int(row.Allowed)
		}
		text := fmt.Sprintf("the policies deny none of the %s that sidecars received", format.Plural(calls, "call"))
		if r.isPartial() {
			text = "INCOMPLETE: some agents did not respond; on the other nodes, " + text
		}
		_, err := fmt.Fprintln(r.cmd.OutOrStdout(), text)
		return err
	}
	table := cli.NewTable(r.cmd.OutOrStdout())
	table.Row("WORKLOAD", "CALLER", "METHOD", "CALLS", "SHADOW", "DENIED", "LAST", "IF ENFORCED")
	for _, row := range shown.Rows {
		calls, verdict := fmt.Sprint(row.Allowed+row.ShadowRefused+row.Refused), "denied"
		if row.Open {
			calls += "+"
		}
		if row.Permitted {
			verdict = "allowed"
		} else if row.Unevaluated {
			verdict = "unknown"
		}
		if row.CallerOnly {
			table.Row(row.Workload, describeCaller(&row), row.Method, "-", "-", "-", row.Last, verdict)
			continue
		}
		table.Row(row.Workload, describeCaller(&row), row.Method, calls, row.ShadowRefused, row.Refused, row.Last, verdict)
	}
	return table.Flush()
}
