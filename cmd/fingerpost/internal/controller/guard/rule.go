package guard

import (
	"fmt"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/text/shell"
)

// The names of the guards' policies and bindings. The chart's RBAC rules list them.
const (
	Policies   = "fingerpost-keep-policies"
	Controller = "fingerpost-keep-controller"
	CA         = "fingerpost-keep-ca"
)

// notByKubernetes lets Kubernetes finish a deletion that was admitted earlier.
const notByKubernetes = `!(request.userInfo.username in ["system:kube-controller-manager", ` +
	`"system:serviceaccount:kube-system:generic-garbage-collector", "system:serviceaccount:kube-system:namespace-controller"])`

// rule describes what a guard denies.
type rule struct {
	name      string
	resources []admissionv1.NamedRuleWithOperations
	// denies is a CEL condition. It compares the names of deleted objects, because resourceNames misses the deletion of a
	// collection.
	denies  string
	message string
}

func policiesRule() rule {
	return rule{
		name:      Policies,
		resources: []admissionv1.NamedRuleWithOperations{deletionOf("apiextensions.k8s.io", "customresourcedefinitions")},
		denies:    fmt.Sprintf("oldObject.metadata.name == %q", authz.CRDName),
		message:   "deleting this CRD would delete all AuthorizationPolicies, which allows all calls",
	}
}

func caRule(namespace string) rule {
	return rule{
		name:      CA,
		resources: []admissionv1.NamedRuleWithOperations{deletionOf("", "namespaces")},
		denies:    fmt.Sprintf("oldObject.metadata.name == %q", namespace),
		message:   "deleting this namespace would delete the Secret " + protocol.CAName + ", whose CA Fingerpost did not generate",
	}
}

// controllerRule also protects the agents' link to the controller. Helm and Argo CD remove it before they delete anything.
func controllerRule(namespace string) rule {
	agents := deletionOf("apps", "daemonsets")
	agents.Operations = []admissionv1.OperationType{admissionv1.Update}
	agents.ResourceNames = []string{"fingerpost"}
	const hasLink = `.spec.template.spec.?volumes.orValue([]).exists(v, v.name == "controller")`
	return rule{
		name: Controller,
		resources: []admissionv1.NamedRuleWithOperations{
			deletionOf("", "namespaces", "services", "serviceaccounts"),
			deletionOf("apps", "deployments"),
			deletionOf("rbac.authorization.k8s.io", "clusterroles", "clusterrolebindings", "roles", "rolebindings"),
			agents,
		},
		denies: fmt.Sprintf(`request.resource.resource == "namespaces" ? oldObject.metadata.name == %[1]q : `+
			`oldObject.metadata.?namespace.orValue(%[1]q) == %[1]q && (request.operation == "UPDATE" ? `+
			`oldObject%[2]s && !object%[2]s : oldObject.metadata.name in [%[3]q, %[4]q, "fingerpost-policies-view"])`,
			namespace, hasLink, protocol.ControllerName, protocol.CAName),
		message: "pods that use mTLS or xDS over TLS need the Fingerpost controller. Keep it with controller.enabled=true, " +
			`or follow "Disabling the controller" in docs/operations/controller.md`,
	}
}

func deletionOf(group string, resources ...string) admissionv1.NamedRuleWithOperations {
	var r admissionv1.NamedRuleWithOperations
	r.Operations = []admissionv1.OperationType{admissionv1.Delete}
	r.APIGroups = []string{group}
	r.APIVersions = []string{"*"}
	r.Resources = resources
	return r
}

func (r rule) metadata() metav1.ObjectMeta {
	return metav1.ObjectMeta{Name: r.name, Labels: map[string]string{protocol.PartOfLabel: protocol.PartOf}}
}

func (r rule) policy() *admissionv1.ValidatingAdmissionPolicy {
	override := shell.Command("kubectl delete validatingadmissionpolicy,validatingadmissionpolicybinding %s", r.name)
	return &admissionv1.ValidatingAdmissionPolicy{
		TypeMeta:   metav1.TypeMeta{APIVersion: admissionv1.SchemeGroupVersion.String(), Kind: "ValidatingAdmissionPolicy"},
		ObjectMeta: r.metadata(),
		Spec: admissionv1.ValidatingAdmissionPolicySpec{
			FailurePolicy:    new(admissionv1.Fail),
			MatchConstraints: &admissionv1.MatchResources{ResourceRules: r.resources},
			MatchConditions: []admissionv1.MatchCondition{
				{Name: "not-by-kubernetes", Expression: notByKubernetes},
				{Name: "is-protected", Expression: r.denies},
			},
			Validations: []admissionv1.Validation{{
				Expression: "false",
				Reason:     new(metav1.StatusReasonForbidden),
				Message:    r.message + ". To override this check, run: " + override,
			}},
		},
	}
}

func (r rule) binding() *admissionv1.ValidatingAdmissionPolicyBinding {
	return &admissionv1.ValidatingAdmissionPolicyBinding{
		TypeMeta:   metav1.TypeMeta{APIVersion: admissionv1.SchemeGroupVersion.String(), Kind: "ValidatingAdmissionPolicyBinding"},
		ObjectMeta: r.metadata(),
		Spec: admissionv1.ValidatingAdmissionPolicyBindingSpec{
			PolicyName:        r.name,
			ValidationActions: []admissionv1.ValidationAction{admissionv1.Deny},
		},
	}
}
