package policy

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

func newPropose(env *cli.Env) *cobra.Command {
	return newCommand(&cobra.Command{
		Use:   "propose [NAMESPACE]",
		Short: "Generate authorization policies that allow the observed calls",
		Long: `Print an AuthorizationPolicy in shadow mode for each workload that uses mTLS. Each
policy allows the calls and TCP connections that the workload's sidecars received
from callers with a verified certificate. Warnings on standard error describe calls
that may be missing. Nothing is changed in the cluster.

The exit code is 1 if there is nothing to propose.`,
		Example: `  # Generate policies from the last two weeks of calls
  fingerpost authz propose -n shop --days 14 > policies.yaml`,
	}, env, (*run).propose, "yaml", "json")
}

func (r *run) propose() error {
	policies := r.report.Propose()
	r.warnIncomplete(r.report.Workloads)
	if len(policies) == 0 {
		return fmt.Errorf("nothing to propose: no sidecar with mTLS in namespace %s has reported calls; "+
			"see docs/guides/mtls.md", r.report.Namespace)
	}
	r.warnRows("omitted because you cannot list pods in all namespaces", (*authz.Row).IsHidden)
	r.warnRows("omitted because a policy denied all such calls", func(row *authz.Row) bool { return !row.Passed() })
	r.warnRows("omitted because the method is not known to exist",
		func(row *authz.Row) bool { return row.Passed() && !row.IsProposable() })
	r.warnRows("callers that made non-gRPC requests are allowed to make any call", func(row *authz.Row) bool {
		return row.Passed() && !row.IsHidden() && row.Method == callstats.MethodHTTP
	})
	r.warnRows("tunneled gRPC connections hide their methods, so these callers are allowed to call any method on the "+
		"port; "+authz.RevealMethods, func(row *authz.Row) bool { return row.Passed() && !row.IsHidden() && row.GRPCPort })
	var empty, enforced []string
	for _, p := range policies {
		if len(p.Spec.Rules) == 0 {
			empty = append(empty, p.Name)
		}
		if t := p.Spec.TargetRefs[0]; r.report.PoliciesOf(t.Kind+"/"+t.Name, authz.ModeEnforce) != nil {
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
