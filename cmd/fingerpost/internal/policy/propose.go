package policy

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

func newPropose(env *cli.Env) *cobra.Command {
	var by string
	cmd := newCommand(&cobra.Command{
		Use:   "propose [NAMESPACE]",
		Short: "Generate authorization policies that allow the observed calls",
		Long: `Print an AuthorizationPolicy in shadow mode for each workload that uses mTLS. Each
policy allows the calls and TCP connections that the workload's sidecars received
from callers with a verified certificate. Rules named reported-by-CALLER allow the
gRPC calls that only the caller reported, such as calls before mTLS was enabled.
Warnings on standard error describe calls that may be missing. Nothing is changed
in the cluster.

The exit code is 1 if there is nothing to propose.`,
		Example: `  # Generate policies from the last two weeks of calls
  fingerpost authz propose -n shop --days 14 > policies.yaml

  # Allow all methods of the gRPC services that each caller uses
  fingerpost authz propose -n shop --by service`,
	}, env, func(r *run) error { return r.propose(by == "service") }, "yaml", "json")
	units := []string{"method", "service"}
	cmd.Flags().StringVar(&by, "by", "method", "`unit` that a rule allows: method or service")
	_ = cmd.RegisterFlagCompletionFunc("by", cobra.FixedCompletions(units, cobra.ShellCompDirectiveNoFileComp))
	fetchAndPropose := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !slices.Contains(units, by) {
			return cli.UsageError("invalid --by %q: must be method or service", by)
		}
		return fetchAndPropose(cmd, args)
	}
	return cmd
}

func (r *run) propose(byService bool) error {
	policies := r.report.Propose(byService)
	r.warnIncomplete(r.report.Workloads)
	if len(policies) == 0 {
		return fmt.Errorf("nothing to propose: no sidecar with mTLS in namespace %s has reported calls; "+
			"see docs/guides/mtls.md", r.report.Namespace)
	}
	r.warnOmitted(policies)
	r.warnRows("allowed although only the caller reported these calls; review the rules named reported-by-CALLER",
		func(row *authz.Row) bool { return strings.Contains(matchRow(policies, row), "/"+authz.ReportedPrefix) })
	const narrow = "to allow only some HTTP methods and paths, replace their rules with httpRules"
	r.warnRows("callers that made non-gRPC requests are allowed to make any call; "+narrow, func(row *authz.Row) bool {
		return row.Passed() && !row.IsHidden() && row.Method == callstats.MethodHTTP
	})
	r.warnRows("these callers are allowed to use the whole port; "+narrow, func(row *authz.Row) bool {
		return r.report.Proposes(row) && row.Port != 0 && !row.GRPCPort
	})
	r.warnRows("tunneled gRPC connections hide their methods, so these callers are allowed to call any method on the "+
		"port; "+authz.RevealMethods, func(row *authz.Row) bool { return row.Passed() && !row.IsHidden() && row.GRPCPort })
	var empty, enforced []string
	for _, p := range policies {
		if len(p.Spec.Rules) == 0 {
			empty = append(empty, p.Name)
		}
		if t := p.Spec.TargetRefs[0]; r.report.IsEnforced(t.Kind + "/" + t.Name) {
			enforced = append(enforced, p.Name)
		}
	}
	r.warn("these policies allow nothing because no calls to their workloads were observed", empty...)
	r.warn("these workloads already have an enforced policy; delete it after enforcing the new one", enforced...)
	if r.output.Format == "json" {
		return r.print(map[string]any{"apiVersion": "v1", "kind": "List", "items": policies})
	}
	for _, p := range policies {
		fmt.Fprintln(r.cmd.OutOrStdout(), "---")
		if err := r.print(p); err != nil {
			return err
		}
	}
	return nil
}

// warnOmitted warns about the calls that the proposed policies do not allow.
func (r *run) warnOmitted(policies authz.Rules) {
	r.warnRows("omitted because you cannot list pods in all namespaces", (*authz.Row).IsHidden)
	warn := func(reason string, keep func(*authz.Row) bool) {
		r.warnRows("omitted because "+reason, func(row *authz.Row) bool {
			return !row.IsHidden() && keep(row) && matchRow(policies, row) == ""
		})
	}
	warn("a policy denied all such calls", func(row *authz.Row) bool { return !row.Passed() && !row.CallerOnly })
	warn("the method is not known to exist", func(row *authz.Row) bool { return row.Passed() && !row.IsProposable() })
	warn("no server confirmed the caller's report; add rules for legitimate calls",
		func(row *authz.Row) bool { return row.CallerOnly })
}

// matchRow returns the proposed rule that allows a row's calls, as POLICY/RULE, or "".
func matchRow(policies authz.Rules, row *authz.Row) string {
	return policies.Of(row.Workload).Match(row.Call())
}
