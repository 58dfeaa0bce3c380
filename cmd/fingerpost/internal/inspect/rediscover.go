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
	"github.com/fingerpost/fingerpost/internal/text/format"
)

type rediscover struct {
	flags  agentclient.Flags
	output cli.Output
}

func newRediscover(env *cli.Env) *cobra.Command {
	r := rediscover{}
	r.flags.Env = env
	cmd := &cobra.Command{
		Use:   "rediscover WORKLOAD",
		Short: "Rediscover a workload's gRPC services now",
		Long: `Rediscover a workload's gRPC services by reflection now, even if they are already
known or the agent is backing off after a failure.

WORKLOAD is the NAMESPACE/NAME of a workload (all revisions that have pods) or of
one revision, or a UID/REVISION key from "fingerpost diagnostics owners -o json".
An agent makes at most five connections per hour to each port, including those
for this command.

The exit code is 1 if discovery fails for a revision. The previous result is then
kept.`,
		Example: `  fingerpost diagnostics rediscover -n shop deploy/cart`,
		Args:    cobra.ExactArgs(1),
		RunE:    r.run,
		ValidArgsFunction: agentclient.CompleteObjects(&r.flags, adminapi.Owners, func(o agent.OwnerView) []string {
			return []string{o.Namespace + "/" + cmp.Or(agentclient.WithoutKind(o.Workload), agentclient.WithoutKind(o.Name))}
		}),
	}
	r.flags.AddNamespace(cmd)
	r.output.Add(cmd)
	return cmd
}

func (r *rediscover) run(cmd *cobra.Command, args []string) error {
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
		return cli.UsageError("invalid workload %q: must be NAMESPACE/NAME or UID/REVISION", owner)
	}
	rows, err := show(cmd, src, &r.output, adminapi.Recollect, url.Values{"owner": {owner}}, rediscoverTable)
	if err != nil {
		return err
	}
	var failed []string
	for _, r := range rows {
		if r.Report.Result != "known" && r.Report.Result != "none" {
			failed = append(failed, fmt.Sprintf("failed to discover the services of %s: %s",
				r.Owner.Name, cmp.Or(r.Report.Detail, r.Report.Result)))
		}
	}
	if len(failed) > 0 {
		return errors.New(cli.EscapeControls(strings.Join(failed, "; ")))
	}
	return nil
}

func rediscoverTable(w *cli.Table, rows []agent.Recollected) {
	w.Row("NAMESPACE", "REVISION", "RESULT", "POD", "SERVICES", "REASON")
	for _, r := range rows {
		w.Row(r.Owner.Namespace, r.Owner.Name, r.Report.Result, r.Report.Pod, format.Abbreviate(r.Owner.Services), r.Report.Detail)
	}
}
