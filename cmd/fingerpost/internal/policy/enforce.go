package policy

import (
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
	"github.com/fingerpost/fingerpost/internal/kubeclient"
)

// transitionName names the policy that exists while several policies of one workload are turned on.
const transitionName = "fingerpost-transition"

func newEnforce(env *cli.Env) *cobra.Command {
	var dryRun, force bool
	cmd := newCommand(&cobra.Command{
		Use:   "enforce NAMESPACE",
		Short: "Turn on the policies that are in mode Shadow",
		Long: `Sets mode Enforce in all AuthorizationPolicies of a namespace, with your rights in the
cluster. Standard error names observed calls that are refused from then on, targets
that name no workload, and pods that plaintext callers reach past the rules. If
observed calls would be refused, the command changes nothing without --force.`,
		Example: `  fingerpost policy enforce shop --dry-run
  fingerpost policy enforce shop`,
	}, env, func(r *run) error { return r.enforce(dryRun, force) }, "table", "json", "yaml")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "print the warnings, and change nothing")
	cmd.Flags().BoolVar(&force, "force", false, "turn the policies on though they refuse calls that were observed")
	return cmd
}

func (r *run) enforce(dryRun, force bool) error {
	if len(r.report.Policies) == 0 {
		return r.errNoPolicy()
	}
	r.warnOfMistakes()
	r.warnOfUnseen(r.targets())
	r.warnOfPlaintext(r.targets())
	cutsOff := false
	r.warnOfRows("such calls have passed, and the policies refuse them; see fingerpost policy shadow", func(row *authz.Row) bool {
		refused := row.Passed() && !row.Permitted
		cutsOff = cutsOff || refused
		return refused
	})
	if !dryRun {
		if cutsOff && !force {
			return errors.New("nothing was changed: add rules for the calls above, or refuse them with --force")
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

// setEnforced changes the policies, if they are still those that the warnings are about.
func (r *run) setEnforced(ctx context.Context) error {
	for _, p := range r.report.Policies {
		switch {
		case p.Error != "":
			return fmt.Errorf("nothing was changed: correct policy %s first", p.Name)
		case p.Version == "":
			return fmt.Errorf("the agent reads policy %s from a file: set spec.mode to %s there", p.Name, authz.ModeEnforce)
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
			return fmt.Errorf("nothing was changed: create policy %s: %w", p.Name, err)
		}
		hasTransition = true
	}
	err = update(ctx, api, path, nil, changed)
	if err == nil && hasTransition {
		err = api.Delete(ctx, path+"/"+transitionName)
	}
	if err != nil {
		return fmt.Errorf("not all policies are in effect; run the command again: %w", err)
	}
	return nil
}

// prepare returns the policies that have to change, with their new mode. The API server has accepted each in a dry run.
func (r *run) prepare(ctx context.Context, api *kubeclient.Client, path string) (changed []unstructured.Unstructured, err error) {
	var list unstructured.UnstructuredList
	if err := api.Get(ctx, path, &list); err != nil {
		return nil, fmt.Errorf("list the policies: %w", err)
	}
	for _, o := range list.Items {
		i := slices.IndexFunc(r.report.Policies, func(p authz.PolicyView) bool { return p.Name == o.GetName() && p.Version == o.GetResourceVersion() })
		if i < 0 {
			return nil, fmt.Errorf("the agent does not have the latest version of policy %s: try again, or see fingerpost status", o.GetName())
		}
		if r.report.Policies[i].Mode == authz.ModeShadow {
			if err := unstructured.SetNestedField(o.Object, authz.ModeEnforce, "spec", "mode"); err != nil {
				return nil, err
			}
			changed = append(changed, o)
		}
	}
	if len(list.Items) != len(r.report.Policies) {
		return nil, fmt.Errorf("the agent has policies that the cluster at %s has not: try again, or see fingerpost status", api.Host())
	}
	return changed, update(ctx, api, path, url.Values{"dryRun": {"All"}}, changed)
}

func update(ctx context.Context, api *kubeclient.Client, path string, query url.Values, policies []unstructured.Unstructured) error {
	for _, o := range policies {
		if err := api.Send(ctx, http.MethodPut, path+"/"+o.GetName(), query, o.Object, nil); err != nil {
			return fmt.Errorf("update policy %s: %w", o.GetName(), err)
		}
	}
	return nil
}

// newTransition returns a policy that keeps workloads as open as they are, until all their policies are enforced: the
// first one alone would refuse the calls that the others permit. It returns nil if no workload needs that.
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
	p.Spec.Rules = []authz.Rule{{Name: "all", Sources: []authz.Source{all}}}
	return p
}
