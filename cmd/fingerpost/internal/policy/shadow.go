package policy

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/format"
)

func newShadow(env *cli.Env) *cobra.Command {
	return newCommand(&cobra.Command{
		Use:   "shadow NAMESPACE",
		Short: "Count the calls that policies would refuse, or have refused",
		Long: `Lists by caller and method the calls that the policies of a namespace do not permit,
or did not permit when the calls were made.

  CALLS          all such calls that have ended; + says that a stream was seen open
  SHADOW         those that passed only because the policies were in mode Shadow
  REFUSED        those that got PERMISSION_DENIED
  ONCE ENFORCED  what the policies of today say of such a call`,
		Example: "  fingerpost policy shadow shop --days 1",
	}, env, (*run).shadow, "table", "json", "yaml")
}

func (r *run) errNoPolicy() error {
	return fmt.Errorf("namespace %s has no %s: fingerpost policy propose %[1]s writes some", r.report.Namespace, authz.Kind)
}

func (r *run) shadow() error {
	shown := r.report
	shown.Rows = slices.DeleteFunc(slices.Clone(shown.Rows), func(row authz.Row) bool { return row.Permitted && row.Refused+row.ShadowRefused == 0 })
	if len(shown.Policies)+len(shown.Rows) == 0 {
		return r.errNoPolicy()
	}
	r.warnOfMistakes()
	r.warnOfUnseen(r.targets())
	if !r.output.IsTable() {
		return r.print(shown)
	}
	if len(shown.Rows) == 0 {
		calls := 0
		for _, row := range r.report.Rows {
			calls += int(row.Allowed)
		}
		_, err := fmt.Fprintf(r.cmd.OutOrStdout(), "the policies refuse none of the %s that sidecars have received\n", format.Plural(calls, "call"))
		return err
	}
	table := cli.NewTable(r.cmd.OutOrStdout())
	table.Row("WORKLOAD", "CALLER", "METHOD", "CALLS", "SHADOW", "REFUSED", "LAST", "ONCE ENFORCED")
	for _, row := range shown.Rows {
		calls, verdict := fmt.Sprint(row.Allowed+row.ShadowRefused+row.Refused), authz.Refused
		if row.Open {
			calls += "+"
		}
		if row.Permitted {
			verdict = authz.Allowed
		}
		table.Row(row.Workload, describeCaller(&row), row.Method, calls, row.ShadowRefused, row.Refused, row.Last, verdict)
	}
	return table.Flush()
}
