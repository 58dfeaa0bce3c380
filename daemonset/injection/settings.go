package injection

import (
	"strings"

	admissionv1 "k8s.io/api/admissionregistration/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
)

const settingsPolicyName = PolicyName + "-settings"

const gatewayGroup = "gateway.networking.k8s.io"

// settingsWarnings returns a policy and its binding that warn when a workload, Service, route or namespace gets a
// Fingerpost label or annotation that is unknown or misplaced. Agents cannot read workloads, so they write no Events
// about those.
func settingsWarnings(defaults Resources) []any {
	p := warningPolicy(settingsPolicyName)
	p.Spec.MatchConstraints.ResourceRules = append(p.Spec.MatchConstraints.ResourceRules,
		resourceRule("", "v1", []string{"services"}, admissionv1.Create, admissionv1.Update),
		resourceRule(gatewayGroup, "v1", []string{"httproutes", "grpcroutes"}, admissionv1.Create, admissionv1.Update))
	p.Spec.MatchConditions = []admissionv1.MatchCondition{notOwned}
	p.Spec.Variables = []admissionv1.Variable{{Name: "managed", Expression: celList(annotations.Managed)}}
	for _, form := range []annotations.Form{annotations.Label, annotations.Annotation} {
		valid := func(on annotations.Place) string {
			var names []string
			for _, k := range annotations.Keys {
				if k.Form == form && k.On&on != 0 {
					names = append(names, k.Name)
				}
			}
			return celList(names)
		}
		onService := valid(annotations.OnService)
		if form == annotations.Annotation {
			onService = `(dyn(object).spec.?selector.orValue({}).size() > 0 && !has(dyn(object).spec.externalName) ? ` +
				celList([]string{annotations.WaitForReady, annotations.BalanceHeadless}) + ` : ` + onService + `)`
		} else { // copies of the pods' labels
			onService = `dyn(object).spec.?selector.orValue({}).map(name, name)`
		}
		entries := func(object string) string { return object + `.?metadata.` + string(form) + `s.orValue({})` }
		// Only new keys cause warnings, because controllers update these objects all the time.
		newKeys := func(of func(string) string, isInvalid string) string {
			return entries(of("object")) + `.filter(k, k.matches('^fingerpost([.][a-z]+)?/') && !(k in variables.managed) && ` + isInvalid +
				` && (request.operation == 'CREATE' || !(k in ` + entries(of("oldObject")) + `)))`
		}
		own, inTemplate := string(form)+"s", string(form)+"sInTemplate"
		p.Spec.Variables = append(p.Spec.Variables,
			admissionv1.Variable{Name: own, Expression: newKeys(itself, `!(k in `+entries(celTemplate)+`) && !(k in (`+
				celIsNamespace+` ? `+valid(annotations.OnNamespace)+` : request.resource.resource == 'services' ? `+
				onService+` : `+valid(annotations.OnWorkload)+`))`)},
			admissionv1.Variable{Name: inTemplate, Expression: newKeys(celTemplateOf, `!(k in `+valid(annotations.OnPod)+`)`)})
		for _, v := range []struct{ name, where string }{{own, "this object"}, {inTemplate, "the pod template"}} {
			before, after := "unknown or misplaced "+string(form), " has no effect on "+v.where+": run fingerpost check for the fix"
			p.Spec.Validations = append(p.Spec.Validations, withDetails(
				warnIf(before+after, `size(variables.`+v.name+`) > 0`),
				quote(before+" ")+` + variables.`+v.name+`.join(', ') + `+quote(after)))
		}
	}
	addQoSWarning(p, defaults)
	return []any{p, validatingBinding(settingsPolicyName, admissionv1.Warn)}
}

func celList(items []string) string {
	return `[` + strings.Join(mapped(items, quote), ", ") + `]`
}
