// Package policy implements "fingerpost authz", which generates AuthorizationPolicies from observed calls, tests them
// in shadow mode and enforces them.
package policy

import (
	"encoding/json"
	"fmt"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/authz"
)

// Command returns the authz command.
func Command(env *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "authz",
		Short: "Generate, test and enforce authorization policies",
		Long: `Generate AuthorizationPolicies from observed calls, test them in shadow mode, and
enforce them. An AuthorizationPolicy controls which callers may call which gRPC
methods of a workload that uses mTLS. See docs/guides/authorization.md.

Specify the namespace with -n or as an argument.`,
		Example: `  # Apply policies in shadow mode, review what they would deny, then enforce them
  fingerpost authz propose -n shop | kubectl apply -f -
  fingerpost authz denials -n shop
  fingerpost authz enforce -n shop`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(newPropose(env), newDenials(env), newEnforce(env))
	return cmd
}

func errNamespace(cmd *cobra.Command) error {
	return cli.UsageError("specify one valid namespace, as in: %s -n shop", cmd.CommandPath())
}

// run holds the flags and state of an authz subcommand.
type run struct {
	cmd    *cobra.Command
	flags  agentclient.Flags
	output cli.Output
	days   int

	source *agentclient.Source
	report authz.Report
}

// newCommand completes cmd, which has only its help text. The command fetches the namespace's report and calls do.
func newCommand(cmd *cobra.Command, env *cli.Env, do func(*run) error, formats ...string) *cobra.Command {
	r := &run{cmd: cmd, flags: agentclient.Flags{Env: env}}
	r.flags.AddSingleNamespace(cmd)
	r.output.AddFormats(cmd, formats...)
	cmd.Flags().IntVar(&r.days, "days", 7, "consider calls from today (UTC) and this many previous `days`")
	cmd.ValidArgsFunction = r.completeNamespace
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if len(args) > 1 || len(args) == 1 && !isNamespace(args[0]) {
			return errNamespace(cmd)
		}
		return nil
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if err := r.output.Check(); err != nil {
			return err
		}
		if r.days < 0 || r.days > authz.MaxDays {
			return cli.UsageError("invalid --days %d: must be between 0 and %d", r.days, authz.MaxDays)
		}
		if len(args) == 1 {
			if cli.OnCommandLine(cmd, "namespace") && r.flags.Namespace != args[0] {
				return cli.UsageError("conflicting namespaces %q and --namespace %q: specify only one", args[0], r.flags.Namespace)
			}
			r.flags.Namespace = args[0]
		}
		if r.source, err = r.flags.Open(cmd); err != nil {
			return err
		}
		defer r.source.Close()
		namespace := r.source.Namespace
		if !isNamespace(namespace) { // the local agent has no default namespace
			return errNamespace(cmd)
		}
		if err := r.fetchReport(namespace); err != nil {
			return err
		}
		if len(r.report.Workloads)+len(r.report.Policies) == 0 {
			return fmt.Errorf("namespace %s has no pods and no %s; select another namespace with -n", namespace, authz.Kind)
		}
		return do(r)
	}
	return cmd
}

func isNamespace(name string) bool { return len(validation.IsDNS1123Label(name)) == 0 }

// print prints a value as JSON or YAML.
func (r *run) print(v any) error {
	body, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return r.output.PrintBody(r.cmd.OutOrStdout(), body)
}

func (r *run) completeNamespace(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
	var names []string
	if len(args) == 0 {
		owners, _ := agentclient.RowsForCompletion[agent.OwnerView](cmd, &r.flags, adminapi.Owners)
		for _, o := range owners {
			names = append(names, o.Namespace)
		}
	}
	return agentclient.Choose(names, nil, prefix), cobra.ShellCompDirectiveNoFileComp
}
