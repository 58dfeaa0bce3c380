package inspect

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
)

type recollect struct {
	flags  agentclient.Flags
	output cli.Output
}

func (r *recollect) run(cmd *cobra.Command, args []string) error {
	if err := r.output.Check(); err != nil {
		return err
	}
	src, err := r.flags.Open(cmd)
	if err != nil {
		return err
	}
	defer src.Close()
	owner := src.Qualify(args[0])
	if first, rest, ok := strings.Cut(owner, "/"); !ok || first == "" || strings.Count(rest, "/") > 1 {
		return cli.UsageError("%q is neither UID/REVISION nor NAMESPACE/NAME of an owner", owner)
	}
	body, err := src.Recollect(cmd.Context(), owner)
	if err != nil {
		return err
	}
	rows, err := cli.Present(cmd.OutOrStdout(), &r.output, body, recollectTable)
	if err != nil {
		return err
	}
	var failed []string
	for _, r := range rows {
		if r.Report.Result != "known" && r.Report.Result != "none" {
			failed = append(failed, fmt.Sprintf("%s was not collected: %s", r.Owner.Name, cmp.Or(r.Report.Detail, r.Report.Result)))
		}
	}
	if len(failed) > 0 {
		return errors.New(cli.EscapeControls(strings.Join(failed, "; ")))
	}
	return nil
}

func recollectTable(w *cli.Table, rows []agent.Recollected) {
	w.Row("NAMESPACE", "OWNER", "RESULT", "POD", "SERVICES", "REASON")
	for _, r := range rows {
		w.Row(r.Owner.Namespace, r.Owner.Name, r.Report.Result, r.Report.Pod, cli.Abbreviate(r.Owner.Services), r.Report.Detail)
	}
}
