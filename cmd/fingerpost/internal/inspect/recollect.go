package inspect

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/adminapi"
)

type recollect struct {
	flags  agentclient.Flags
	output cli.Output
}

func init() { register(newRecollect) }

func newRecollect(env *cli.Env) *cobra.Command {
	r := recollect{}
	r.flags.Env = env
	cmd := &cobra.Command{
		Use:   "recollect OWNER",
		Short: "Ask an owner at once what it serves",
		Long: `Ask an owner at once what it serves, even if that is known, or if its last failure imposes
a wait. OWNER is NAMESPACE/NAME of the owner or of its workload, which stands for all
revisions with pods, or the key UID/REVISION from fingerpost owners -o json. The agent
makes at most five connections to a port within an hour, with these.

The exit code is 1 if an owner did not answer. What was known about it stays.`,
		Args: cobra.ExactArgs(1),
		RunE: r.run,
		ValidArgsFunction: agentclient.CompleteObjects(&r.flags, adminapi.Owners, func(o agent.OwnerView) []string {
			return []string{o.Namespace + "/" + cmp.Or(agentclient.WithoutKind(o.Workload), agentclient.WithoutKind(o.Name))}
		}),
	}
	r.flags.AddNamespace(cmd)
	r.output.Add(cmd)
	return cmd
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
	rows, err := show(cmd, src, &r.output, adminapi.Recollect, url.Values{"owner": {owner}}, recollectTable)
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
