package injection

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/annotations/unmatched"
)

// The names of the policies, and of their bindings, that only warn.
const (
	quotaPolicyName      = PolicyName + "-quotas"
	limitRangePolicyName = PolicyName + "-limitranges"
)

const celIsNamespace = `request.resource.resource == 'namespaces'`

// warningPolicy returns a policy that matches all workloads and namespaces.
func warningPolicy(name string) *admissionv1.ValidatingAdmissionPolicy {
	namespaces := resourceRule("", "v1", []string{"namespaces"}, admissionv1.Create, admissionv1.Update)
	constraints := matchResources(append(workloadRules(admissionv1.Create, admissionv1.Update), namespaces)...)
	return &admissionv1.ValidatingAdmissionPolicy{
		TypeMeta:   typeMeta("ValidatingAdmissionPolicy"),
		ObjectMeta: objectMeta(name),
		Spec:       admissionv1.ValidatingAdmissionPolicySpec{FailurePolicy: new(admissionv1.Ignore), MatchConstraints: constraints},
	}
}

// warnIf returns a validation that fails if all conditions are true.
func warnIf(message string, conditions ...string) admissionv1.Validation {
	return admissionv1.Validation{Expression: `!(` + strings.Join(conditions, " && ") + `)`, Message: message}
}

// withDetails adds a message that is computed by a CEL expression.
func withDetails(v admissionv1.Validation, expression string) admissionv1.Validation {
	v.MessageExpression = expression
	return v
}

// celIsNew reports whether a request sets the label to a new value. Warnings are limited to such requests, because
// controllers update workloads all the time.
func (l workloadLabel) celIsNew(of func(object string) string) string {
	return `(request.operation == 'CREATE' || ` + l.celValue(of("object")) + ` != ` + l.celValue(of("oldObject")) + `)`
}

func itself(object string) string { return object }

// celEnables reports whether a request enables the label on the object or on its pod template.
func (l workloadLabel) celEnables() string {
	enables := func(of func(string) string) string {
		return l.celIsOn(l.celValue(of("object"))) + ` && ` + l.celIsNew(of)
	}
	return `(` + enables(itself) + ` || ` + enables(celTemplateOf) + `)`
}

// workloadWarnings returns a policy that warns when a workload or namespace label has no effect.
func workloadWarnings(l workloadLabel) *admissionv1.ValidatingAdmissionPolicy {
	p := warningPolicy(l.policy)
	p.Spec.MatchConstraints.ObjectSelector = l.exists()
	asked := l.celValue("object")
	p.Spec.Variables = []admissionv1.Variable{
		{Name: "isNew", Expression: l.celIsNew(itself)},
		{Name: "notCopied", Expression: `variables.isNew && !(` + celIsNamespace + `) && ` + l.celIsOn(asked) + ` && ` +
			l.celValue(celTemplate) + ` == ''`},
		{Name: "isOwned", Expression: `size(` + celOwner + `) > 0`},
		{Name: "isImmutable", Expression: `request.resource.resource == 'jobs' && request.operation == 'UPDATE'`},
	}
	noEffect := "label " + l.key + " has no effect"
	p.Spec.Validations = []admissionv1.Validation{
		warnIf("invalid label "+l.key+": must be one of "+strings.Join(l.on, ", ")+", "+l.off, `variables.isNew`, `!`+l.celIsValid(asked)),
		withDetails(
			warnIf(noEffect+" because a controller owns this workload: label the owner instead",
				`variables.notCopied`, `variables.isOwned`),
			quote(noEffect+" on this workload: label the ")+` + `+celOwner+`[0].kind + ' ' + `+
				celOwner+`[0].name + ' that owns it, or its pod template'`),
		warnIf(noEffect+" because a Job's pod template is immutable: recreate the Job with the label",
			`variables.notCopied`, `variables.isImmutable`),
		warnIf(noEffect+" because this Rollout has no pod template: label the workload in its workloadRef instead",
			`variables.notCopied`, `!`+hasTemplate.Expression),
		warnIf(noEffect+" yet: neither MutatingAdmissionPolicy "+l.policy+" (requires Kubernetes 1.36) "+
			"nor the controller's webhook is active; fingerpost inject works on all clusters",
			`variables.notCopied`, `!variables.isOwned`, `!variables.isImmutable`, hasTemplate.Expression),
	}
	if l.key == Label {
		p.Spec.Validations = append(p.Spec.Validations, namespaceValidations()...)
	}
	return p
}

// namespaceValidations warn about a labeled namespace that has an invalid annotation or belongs to another mesh.
func namespaceValidations() (list []admissionv1.Validation) {
	for _, s := range sidecarResources {
		for _, key := range []string{s.request, s.limit} {
			value := `object.metadata.?annotations[?` + quote(key) + `].orValue('1')`
			list = append(list, warnIf(s.syntax.Ignored(key), celIsNamespace, `!`+celAccepts(s.syntax, value)))
		}
	}
	list = append(list, warnIf(annotations.IgnoredConcurrency, celIsNamespace, celInvalidConcurrency))
	for _, m := range meshes {
		if len(m.namespace) == 0 {
			continue
		}
		modes := injectLabel.on
		if m.ambient {
			modes = []string{Envoy}
		}
		list = append(list, warnIf("label "+Label+" has no effect: "+m.namespaceMessage(),
			celIsNamespace, `variables.isNew`, celIn(injectLabel.celValue("object"), modes), `(`+anyOf(m.namespace, "object")+`)`))
	}
	return list
}

// templateNotInjected excludes pods and workloads that were injected into their manifest.
var templateNotInjected = admissionv1.MatchCondition{
	Name: notInjected.Name,
	Expression: `!(request.resource.resource == 'pods' ? dyn(object) : ` + celTemplate + `).?spec.volumes.orValue([])` +
		`.exists(v, v.name == ` + quote(Volume) + `)`,
}

// budgetWarnings returns the policies and bindings that warn when a workload or namespace gets the label, but a
// ResourceQuota or LimitRange would reject the sidecar. Otherwise the cause appears only in a ReplicaSet's Events.
func budgetWarnings(defaults Resources) []any {
	var quota, limitRange []admissionv1.Validation
	for _, s := range sidecarResources {
		name := string(s.name)
		warning := func(kind, problem, annotation string, conditions ...string) admissionv1.Validation {
			text := fmt.Sprintf(" %s: set the annotation %s on ", problem, annotation)
			where := `(` + celHasPodResources("variables.template") + ` ? '' : 'the namespace or ') + 'the pod template'`
			return withDetails(warnIf("a "+kind+text+"the pod template", conditions...),
				quote(kind+" ")+` + params.metadata.name + `+quote(text)+` + `+where)
		}
		request, limit := `variables.requests.?`+name+`.orValue('')`, `variables.limits.?`+name+`.orValue('')`
		// A policy has only one kind of parameter, so this one cannot see the LimitRanges. It skips quotas that select
		// only some pods.
		quota = append(quota, warning("ResourceQuota",
			"rejects sidecars without a "+name+" limit, unless a LimitRange sets a default", s.limit,
			quote("limits."+name)+` in params.spec.?hard.orValue({})`, `!has(params.spec.scopeSelector)`, limit+` == ''`,
			`!`+celHasPodResources("variables.template")))

		anyItem := func(condition string) string {
			return `params.spec.limits.exists(i, i.type == 'Container' && ` + condition + `)`
		}
		field := func(field string) string { return `i[?` + quote(field) + `].?` + name + `.orValue('')` }
		effectiveLimit := `variables.limits.?` + name + `.orValue(` + field("default") + `)`
		ratio := field("maxLimitRequestRatio")
		limitRange = append(limitRange,
			warning("LimitRange", "gives the sidecar a default "+name+" request, which can exceed the pod-level resources", s.request,
				request+` == ''`, limit+` == ''`, anyItem(field("defaultRequest")+` != ''`)),
			warning("LimitRange", "rejects the sidecar, whose "+name+" request is below the minimum", s.request,
				anyItem(celTextExceeds(field("min"), request))),
			warning("LimitRange", "rejects the sidecar, whose "+name+" limit is above the maximum", s.limit,
				anyItem(celTextExceeds(limit, field("max")))),
			warning("LimitRange", "rejects the sidecar, whose "+name+" request is above the default limit", s.limit,
				request+` != `+quote(DefaultCPURequest), anyItem(celTextExceeds(request, effectiveLimit))), // see lowerRequest
			warning("LimitRange", "rejects the sidecar, whose "+name+" limit is too high for its request", s.limit,
				anyItem(ratio+` != '' && `+request+` != '' && `+effectiveLimit+` != '' && `+
					celExceeds(celAmount(effectiveLimit), celAmount(ratio)+` * `+celAmount(request)))))
	}
	return slices.Concat(
		budgetPolicy(quotaPolicyName, "ResourceQuota", defaults, quota),
		budgetPolicy(limitRangePolicyName, "LimitRange", defaults, limitRange))
}

// budgetPolicy returns a policy and its binding. The API server evaluates the policy once for each object of the kind
// in the request's namespace.
func budgetPolicy(name, kind string, defaults Resources, validations []admissionv1.Validation) []any {
	p := warningPolicy(name)
	rules := p.Spec.MatchConstraints.ResourceRules
	rules[len(rules)-1].Operations = []admissionv1.OperationType{admissionv1.Update} // a new namespace is empty
	p.Spec.ParamKind = &admissionv1.ParamKind{APIVersion: corev1.SchemeGroupVersion.String(), Kind: kind}
	labeled := `(` + celIsNamespace + ` ? dyn(object) : ` + celTemplate + `)`
	p.Spec.MatchConditions = []admissionv1.MatchCondition{
		{Name: "new-sidecar", Expression: injectLabel.celEnables() + ` && ` + injectLabel.celValue(labeled) + ` == ` + quote(Envoy)},
		notOwned, templateNotInjected,
	}
	p.Spec.Variables = slices.Concat(
		[]admissionv1.Variable{
			defaults.variable(),
			{Name: "template", Expression: celTemplate},
			{Name: "ns", Expression: celIsNamespace + ` ? dyn(object) : dyn(namespaceObject)`},
		},
		resourceVariables("variables.template", "variables.ns"))
	p.Spec.Validations = validations
	b := validatingBinding(name, admissionv1.Warn)
	b.Spec.ParamRef = &admissionv1.ParamRef{Selector: &metav1.LabelSelector{}, ParameterNotFoundAction: new(admissionv1.AllowAction)}
	return []any{p, b}
}

// noteUnmatched gives each workload a warning for the callers and methods in its annotations that are likely mistakes.
func noteUnmatched(workloads []*workload) {
	accounts := unmatched.NewAccounts(unmatched.Manifests)
	for _, w := range workloads {
		if spec := &w.template.Spec; w.skipped == "" {
			alias := spec.DeprecatedServiceAccount //nolint:staticcheck // the API server still accepts it in manifests
			accounts.Add(w.namespace, cmp.Or(spec.ServiceAccountName, alias, "default"), w.name)
		}
	}
	for _, w := range workloads {
		pod := annotations.ParsePod(w.namespace, w.template.Annotations)
		w.ignored = append(w.ignored, accounts.Callers(w.namespace, pod.RateLimits...)...)
		w.ignored = append(w.ignored, unmatched.Methods(pod, nil)...)
	}
}
