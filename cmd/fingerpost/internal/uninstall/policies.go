package uninstall

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/text/shell"
)

var policyKind = kind{Kind: "AuthorizationPolicy"}

// findPolicies returns the AuthorizationPolicies, and manifests that restore them.
func (u *uninstaller) findPolicies(ctx context.Context) (policies []object, manifests []byte, err error) {
	var failed error
	err = kubeclient.Each(ctx, u.api, authz.PoliciesPath, "", func(fields *map[string]any) {
		stored := unstructured.Unstructured{Object: *fields}
		o := object{kind: &policyKind}
		o.Metadata.Namespace = stored.GetNamespace()
		o.Metadata.Name = stored.GetName()
		policies = append(policies, o)
		text, err := yaml.Marshal(restorable(&stored).Object)
		failed = errors.Join(failed, err)
		manifests = append(append(manifests, "---\n"...), text...)
	})
	if err != nil && kubeclient.Code(err) != http.StatusNotFound {
		return nil, nil, fmt.Errorf("failed to list AuthorizationPolicies: %w", err)
	}
	return policies, manifests, failed
}

// restorable returns a policy that the API server accepts as a new object, and that allows the same calls.
func restorable(stored *unstructured.Unstructured) *unstructured.Unstructured {
	p := &unstructured.Unstructured{Object: map[string]any{"spec": stored.Object["spec"]}}
	p.SetAPIVersion(authz.APIVersion)
	p.SetKind(policyKind.Kind)
	p.SetNamespace(stored.GetNamespace())
	p.SetName(stored.GetName())
	p.SetLabels(stored.GetLabels())
	annotations := stored.GetAnnotations()
	delete(annotations, "kubectl.kubernetes.io/last-applied-configuration")
	if len(annotations) > 0 {
		p.SetAnnotations(annotations)
	}
	spec, _ := p.Object["spec"].(map[string]any)
	for _, rule := range itemsOf(spec, "rules") {
		spellOutWildcards(rule)
	}
	return p
}

// spellOutWildcards rewrites a rule that allows everything by omission, which admission accepts only in stored policies.
func spellOutWildcards(rule map[string]any) {
	for _, service := range itemsOf(rule, "grpc") {
		if service["methods"] == nil {
			service["methods"] = []any{"*"}
		}
	}
	for field := range rule {
		if field != "name" && field != "sources" {
			return
		}
	}
	rule["allCalls"] = true
}

// itemsOf returns the objects in a field that is a list.
func itemsOf(parent map[string]any, field string) (items []map[string]any) {
	list, _ := parent[field].([]any)
	for _, item := range list {
		if fields, ok := item.(map[string]any); ok {
			items = append(items, fields)
		}
	}
	return items
}

// printPolicies lists the AuthorizationPolicies, which are deleted with their CRD.
func (u *uninstaller) printPolicies(ctx context.Context) error {
	policies, _, err := u.findPolicies(ctx)
	if len(policies) > 0 {
		u.print("\nAuthorization policies")
		u.print("  Deleting the CRD also deletes %s. A copy is written to the current directory first.", join(policies))
	}
	return err
}

// savePolicies writes the AuthorizationPolicies to a new file, unless this run has already saved the same ones.
func (u *uninstaller) savePolicies(ctx context.Context) error {
	if u.DryRun {
		return nil
	}
	policies, manifests, err := u.findPolicies(ctx)
	if err != nil || len(policies) == 0 || bytes.Equal(manifests, u.savedPolicies) {
		return err
	}
	// A unique name keeps the copy of an earlier run, or of another cluster.
	f, err := os.CreateTemp(".", "authorization-policies-*.yaml")
	if err == nil {
		_, err = f.Write(manifests)
		err = errors.Join(err, f.Sync(), f.Close())
	}
	if err != nil {
		return fmt.Errorf("failed to save the AuthorizationPolicies, so none was deleted: %w; "+
			"run the command again in a writable directory", err)
	}
	u.savedPolicies = manifests
	u.print("\nSaved the authorization policies. To restore them after a new installation, run:")
	u.print("  %s", shell.Command("kubectl apply -f %s", f.Name()))
	return nil
}
