package policy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

// transitionName is the name of the temporary policy that exists while a workload's policies are being enforced.
const transitionName = "fingerpost-transition"

func newEnforce(env *cli.Env) *cobra.Command {
	var dryRun, force bool
	cmd := newCommand(&cobra.Command{
		Use:   "enforce [NAMESPACE]",
		Short: "Switch authorization policies from shadow mode to enforcement",
		Long: `Set the mode of all AuthorizationPolicies in a namespace to Enforce, using your
credentials. Their pods then reject plaintext, even if they are permissive.
Warnings on standard error list observed calls that would be denied, targets that
match no workload, and ports that stay open to plaintext.

Without --force, nothing is changed if a reported call would be denied, if a
target has plaintext callers, or if any node's agent did not respond. The exit
code is 1 in these cases, or if the namespace has no policies or a policy cannot
be updated.`,
		Example: `  # Preview the effect, then enforce
  fingerpost authz enforce -n shop --dry-run
  fingerpost authz enforce -n shop`,
	}, env, func(r *run) error { return r.enforce(dryRun, force) }, "table", "json", "yaml")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "print the warnings without changing anything")
	cmd.Flags().BoolVar(&force, "force", false, "enforce the policies even if they deny observed calls, or agents did not respond")
	return cmd
}

func (r *run) enforce(dryRun, force bool) error {
	if len(r.report.Policies) == 0 {
		return r.errNoPolicy()
	}
	r.warnInvalid()
	r.warnIncomplete(r.targets())
	r.warnPlaintext(r.targets())
	hasPlaintextCallers := r.warnPlaintextCallers()
	r.warnUnevaluated()
	r.warnRows("the policies deny these observed calls (see fingerpost authz denials)",
		func(row *authz.Row) bool { return r.report.WouldBreak(row) && !row.Unevaluated })
	r.warnRows("rules with grpc do not allow tunneled gRPC connections, whose methods are unknown; "+authz.RevealMethods,
		func(row *authz.Row) bool { return row.Passed() && !row.Permitted && row.GRPCPort })
	unread := r.unreadTargets()
	r.warn("the calls to these workloads could not be read, so enforcing their policies requires --force", unread...)
	if !dryRun {
		if !force && len(unread) > 0 {
			return errors.New("nothing was changed: the policies may deny calls that could not be read; " +
				"run kubectl fingerpost authz enforce when all agents respond, or use --force")
		}
		if !force && slices.ContainsFunc(r.report.Rows, func(row authz.Row) bool { return r.report.WouldBreak(&row) }) {
			return errors.New("nothing was changed: add rules for the calls above, or use --force to deny them")
		}
		if !force && hasPlaintextCallers {
			return errors.New("nothing was changed: enable mTLS for the plaintext callers, or use --force to reject them")
		}
		if err := r.setEnforced(r.cmd.Context()); err != nil {
			return err
		}
	}
	type result struct {
		Name   string `json:"name"`
		Result string `json:"result"`
	}
	var results []result
	for _, p := range r.report.Policies {
		text := "enforced"
		if p.Name == transitionName {
			text = "deleted"
		} else if p.Mode == authz.ModeEnforce {
			text = "unchanged"
		}
		if dryRun {
			text += " (dry run)"
		}
		results = append(results, result{p.Name, text})
	}
	if !r.output.IsTable() {
		return r.print(results)
	}
	for _, p := range results {
		fmt.Fprintf(r.cmd.OutOrStdout(), "%s %s/%s %s\n", authz.Kind, r.report.Namespace, p.Name, p.Result)
	}
	return nil
}

// unreadTargets returns the targets of shadow-mode policies whose calls may be recorded on a node that was not read.
// Records stay on a node after its pods have left, so a missing node may have calls to any target.
func (r *run) unreadTargets() (names []string) {
	isPartial := r.isPartial()
	if !isPartial && r.source.IsCluster() {
		return nil
	}
	for _, w := range r.report.Workloads {
		if (isPartial && w.Pods > 0 || w.Reporting < w.TLS) && r.report.PoliciesOf(w.Name, authz.ModeShadow) != nil {
			names = append(names, w.Name)
		}
	}
	// A workload without pods, such as a CronJob, may have run on any node.
	running := r.runningWorkloads()
	for _, p := range r.report.Policies {
		for _, t := range p.Targets {
			if isPartial && p.Mode == authz.ModeShadow && !slices.ContainsFunc(running, t.Matches) {
				names = append(names, t.Kind+"/"+cmp.Or(t.Name, r.report.Namespace))
			}
		}
	}
	return names
}

// setEnforced updates the policies, provided that they have not changed since the warnings were computed.
func (r *run) setEnforced(ctx context.Context) error {
	for _, p := range r.report.Policies {
		switch {
		case p.Error != "":
			return fmt.Errorf("nothing was changed: policy %s is invalid; fix it, or upgrade the agents that cannot read it", p.Name)
		case p.Version == "":
			return fmt.Errorf("the agent reads policy %s from a file; set spec.mode to %s in that file",
				p.Name, authz.ModeEnforce)
		}
	}
	api, err := r.flags.OpenAPI()
	if err != nil {
		return err
	}
	defer api.Close()
	path := "/apis/" + authz.APIVersion + "/namespaces/" + r.report.Namespace + "/" + authz.Resource
	changed, err := r.prepare(ctx, api, path)
	if err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}
	hasTransition := slices.ContainsFunc(r.report.Policies, func(p authz.PolicyView) bool { return p.Name == transitionName })
	if p := newTransition(&r.report); p != nil && !hasTransition {
		if err := api.Send(ctx, http.MethodPost, path, nil, p, nil); err != nil {
			return fmt.Errorf("nothing was changed: failed to create policy %s: %w", p.Name, err)
		}
		hasTransition = true
	}
	err = update(ctx, api, path, nil, changed)
	if err == nil && hasTransition {
		err = api.Delete(ctx, path+"/"+transitionName)
	}
	if err != nil {
		return fmt.Errorf("some policies are not enforced yet; run the command again: %w", err)
	}
	return nil
}

// prepare returns the policies to update, with their new mode, after validating each with a server-side dry run.
func (r *run) prepare(ctx context.Context, api *kubeclient.Client, path string) (changed []unstructured.Unstructured, err error) {
	var list unstructured.UnstructuredList
	if err := api.Get(ctx, path, &list); err != nil {
		return nil, fmt.Errorf("failed to list policies: %w", err)
	}
	for _, o := range list.Items {
		i := slices.IndexFunc(r.report.Policies, func(p authz.PolicyView) bool { return p.Name == o.GetName() && p.Version == o.GetResourceVersion() })
		if i < 0 {
			return nil, fmt.Errorf("the agent's copy of policy %s is out of date; try again, or see fingerpost status",
				o.GetName())
		}
		if r.report.Policies[i].Mode == authz.ModeShadow {
			if err := unstructured.SetNestedField(o.Object, authz.ModeEnforce, "spec", "mode"); err != nil {
				return nil, err
			}
			changed = append(changed, o)
		}
	}
	if len(list.Items) != len(r.report.Policies) {
		return nil, fmt.Errorf("the agent has policies that do not exist in the cluster at %s; "+
			"try again, or see fingerpost status", api.Host())
	}
	return changed, update(ctx, api, path, url.Values{"dryRun": {"All"}}, changed)
}

func update(ctx context.Context, api *kubeclient.Client, path string, query url.Values, policies []unstructured.Unstructured) error {
	for _, o := range policies {
		if err := api.Send(ctx, http.MethodPut, path+"/"+o.GetName(), query, o.Object, nil); err != nil {
			return fmt.Errorf("failed to update policy %s: %w", o.GetName(), err)
		}
	}
	return nil
}

// newTransition returns a policy that allows all calls to a workload until all of its policies are enforced. Without
// it, the first enforced policy would deny the calls that only the others allow. It returns nil if no workload needs
// one.
func newTransition(r *authz.Report) *authz.Policy {
	var targets []authz.Target
	for _, w := range r.Workloads {
		if w.Pods > 0 && len(r.PoliciesOf(w.Name, authz.ModeShadow)) > 1 && r.PoliciesOf(w.Name, authz.ModeEnforce) == nil {
			targets = append(targets, authz.TargetOf(w.Name))
		}
	}
	if targets == nil {
		return nil
	}
	p := authz.New(r.Namespace, transitionName, authz.ModeEnforce, targets...)
	all := authz.Source{Type: authz.TypeServiceAccount, ServiceAccount: &authz.Reference{Namespace: authz.Any, Name: authz.Any}}
	p.Spec.Rules = []authz.Rule{{Name: "all", Sources: []authz.Source{all}, AllCalls: new(true)}}
	// A rule without ports does not allow tunnels to ports that are not gRPC.
	var ports []int32
	for _, other := range r.Policies {
		ports = append(ports, other.Ports...)
	}
	slices.Sort(ports)
	for some := range slices.Chunk(slices.Compact(ports), authz.MaxPorts) {
		name := fmt.Sprint("tcp-", some[0])
		p.Spec.Rules = append(p.Spec.Rules, authz.Rule{Name: name, Sources: []authz.Source{all}, Ports: some})
	}
	return p
}
