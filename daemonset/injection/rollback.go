package injection

import (
	"encoding/json"
	"slices"
	"strings"

	admissionapi "k8s.io/api/admission/v1"
	admissionv1 "k8s.io/api/admissionregistration/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/text/shell"
)

// kubectl rollout undo restores an earlier pod template, but not the workload's labels, so a label is copied to the
// template again. The request looks like a replacement with a labeled manifest, which must keep the label. A rollback
// therefore only gets a warning.

// rollbackManagers are the field managers of requests that can be rollbacks. Tools that apply manifests set their own.
var rollbackManagers = []string{"", "kubectl-rollout"}

// rollbackWarning returns the warning that suggests setting the label on a workload, or removing it if value is empty.
func (l workloadLabel) rollbackWarning(namespace, resource, name, value string) string {
	command := shell.Command("kubectl -n %s label %s %s %s-", namespace, resource, name, l.key)
	if value != "" {
		command = shell.Command("kubectl -n %s label %s %s --overwrite %s=%s", namespace, resource, name, l.key, value)
	}
	return "label " + l.key + " is set on the workload, so a rollback does not change it for the pods: run " + command
}

// rollbackWarnings returns a warning for each label that the request removes from the template, or changes there,
// although the label is copied again.
func rollbackWarnings(request *admissionapi.AdmissionRequest) (warnings []string) {
	var options metav1.UpdateOptions
	var object, old map[string]any
	if request.Operation != admissionapi.Update ||
		json.Unmarshal(request.Options.Raw, &options) != nil || !slices.Contains(rollbackManagers, options.FieldManager) ||
		json.Unmarshal(request.Object.Raw, &object) != nil || json.Unmarshal(request.OldObject.Raw, &old) != nil {
		return nil
	}
	resource := request.Resource.Resource
	for _, l := range workloadLabels {
		own, inTemplate := []any{"metadata", "labels", l.key}, l.templatePath(resource)
		copied, _ := copyLabel(l, resource, object)
		if len(copied) == 0 || textAt(old, own) != textAt(object, own) || textAt(old, inTemplate) != textAt(object, own) {
			continue
		}
		warnings = append(warnings, l.rollbackWarning(request.Namespace, resource, request.Name, textAt(object, inTemplate)))
	}
	return warnings
}

// celMarkRollback returns the patch that sets or removes [workloadLabel.rollback], with the variables of
// [workloadPolicy]. A mutating policy cannot warn, and a validating policy sees only the mutated object, so the
// annotation passes the template's earlier value from one to the other. The next update removes it.
func (l workloadLabel) celMarkRollback() string {
	path := quote("/metadata/annotations/" + escapePointer(l.rollback))
	return `(request.operation == 'UPDATE' && ` + celIn(`request.?options.fieldManager.orValue('')`, rollbackManagers) + ` &&
  variables.asked != '' && variables.found != variables.asked && variables.found in ['', variables.carried] &&
  ` + l.celValue("oldObject") + ` == variables.asked && ` + l.celValue(celTemplateOf("oldObject")) + ` == variables.asked ?
  [` + add(path, `variables.found`) + `] :
` + l.celRollback() + `.hasValue() ? [` + celRemove(path) + `] : [])`
}

func (l workloadLabel) celRollback() string {
	return `object.metadata.?annotations[?` + quote(l.rollback) + `]`
}

// rollbackValidation is [rollbackWarnings] for [workloadWarnings]. Deployments copy their annotations to ReplicaSets.
func (l workloadLabel) rollbackValidation() admissionv1.Validation {
	found := l.celRollback() + `.orValue('')`
	change := `(` + found + ` == '' ? ` + quote(l.key+"-") + ` : ` + quote("--overwrite "+l.key+"=") + ` + ` + found + `)`
	insert := func(expression string) string { return `' + ` + expression + ` + '` }
	text := l.rollbackWarning("NAMESPACE", "KIND", "NAME", "")
	// CEL cannot quote, but the API server has validated these names, and the policy copies the value from a label.
	details := strings.NewReplacer(
		"NAMESPACE", insert("request.namespace"),
		"KIND", insert("request.resource.resource"),
		"NAME", insert("request.name"),
		l.key+"-", insert(change),
	).Replace(text)
	return withDetails(warnIf(text, l.celRollback()+`.hasValue()`, `!variables.isOwned`), `'`+details+`'`)
}
