package injection

import (
	"fmt"

	admissionv1 "k8s.io/api/admissionregistration/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
)

// RateLimitsPolicyName names the policy, and its binding, that denies invalid rate limits.
const RateLimitsPolicyName = PolicyName + "-rate-limits"

// The grammar of package annotations, for entries whose words are separated by one space. A test compares the two.
const (
	wordPattern   = `[^\s\v\x{85}\p{Z}]+` // as in strings.Fields
	unitPattern   = `/(s|sec|second|m|min|minute)`
	ratePattern   = `(0*([1-9][0-9]{0,5}|1000000)` + unitPattern + `|unlimited)`
	callerPattern = `([a-z0-9][-a-z0-9]*/)?(\*|[a-z0-9][-a-z0-9.]*)`
	methodPattern = `(\*|/?[A-Za-z_]\w*(\.[A-Za-z_]\w*)*/(\*|[A-Za-z_]\w*))`
	entryPattern  = `^(` + callerPattern + ` (` + methodPattern + ` )?)?` + ratePattern + `$`
	// A caller must not look like a number or a rate, and a method has at most 255 characters after its optional slash.
	mistakePattern = `^([0-9.]+|[0-9]+` + unitPattern + `|unlimited) |^\S+ /?[^/ ]\S{255,} `
)

// rateLimitsPolicy returns a policy and its binding that deny an invalid [annotations.RateLimits].
//
// Only a new or changed annotation is checked, and not on the objects that controllers create. A stored workload with an
// invalid entry therefore still gets its pods, and can be scaled and rolled out.
func rateLimitsPolicy() []any {
	textOf := func(object string) string {
		return `(request.resource.resource == 'pods' ? dyn(` + object + `) : ` + celTemplateOf(object) + `)` +
			`.?metadata.annotations[?` + quote(annotations.RateLimits) + `].orValue('')`
	}
	pods := resourceRule("", "v1", []string{"pods"}, admissionv1.Create, admissionv1.Update)
	isNew := `request.operation == 'CREATE' ? ` + notOwned.Expression + ` : ` + textOf("object") + ` != ` + textOf("oldObject")

	// Beyond the bounds, the lists are empty, which also bounds the cost.
	words := `variables.isTooLong ? [] : variables.text.findAll(` + quote(annotations.RateLimitEntryPattern) + `)` +
		`.map(e, e.findAll(` + quote(wordPattern) + `)).filter(w, size(w) > 0)`
	entries := `variables.hasTooMany ? [] : variables.words.map(w, w.join(' '))`
	invalid := `variables.entries.filter(e, !e.matches(` + quote(entryPattern) + `) || e.matches(` + quote(mistakePattern) + `))`
	caller := `(size(w) == 1 ? '*' : w[0] == '*' || w[0].contains('/') ? w[0] : request.namespace + '/' + w[0])`
	method := `(size(w) < 3 ? '*' : w[1].startsWith('/') ? w[1].substring(1) : w[1])`
	targets := `variables.hasTooMany ? [] : variables.words.map(w, ` + caller + ` + ' ' + ` + method + `)`
	repeated := `variables.targets.filter(t, variables.targets.indexOf(t) != variables.targets.lastIndexOf(t))` +
		`.map(t, variables.entries[variables.targets.lastIndexOf(t)])`

	const prefix = "invalid annotation " + annotations.RateLimits + ": "
	denyEntry := func(list, problem string) admissionv1.Validation {
		first := list + `[0]`
		return admissionv1.Validation{
			Expression: `size(` + list + `) == 0`,
			Message:    prefix + "an entry " + problem,
			MessageExpression: quote(prefix+`entry "`) + ` + (size(` + first + `) > 300 ? ` + first + `.substring(0, 300) : ` + first + `) + ` +
				quote(`" `+problem),
		}
	}
	policy := &admissionv1.ValidatingAdmissionPolicy{
		TypeMeta:   typeMeta("ValidatingAdmissionPolicy"),
		ObjectMeta: objectMeta(RateLimitsPolicyName),
		Spec: admissionv1.ValidatingAdmissionPolicySpec{
			FailurePolicy:    new(admissionv1.Ignore), // it matches every pod, and agents report invalid entries too
			MatchConstraints: matchResources(append(workloadRules(admissionv1.Create), pods)...),
			MatchConditions: []admissionv1.MatchCondition{
				{Name: "has-rate-limits", Expression: textOf("object") + ` != ''`},
				{Name: "new-or-changed", Expression: isNew},
			},
			Variables: []admissionv1.Variable{
				{Name: "text", Expression: `string(` + textOf("object") + `)`},
				{Name: "isTooLong", Expression: fmt.Sprintf(`size(bytes(variables.text)) > %d`, annotations.MaxRateLimitsBytes)},
				{Name: "words", Expression: words},
				{Name: "hasTooMany", Expression: fmt.Sprintf(`size(variables.words) > %d`, annotations.MaxRateLimits)},
				{Name: "entries", Expression: entries},
				{Name: "invalid", Expression: invalid},
				{Name: "targets", Expression: targets},
				{Name: "repeated", Expression: repeated},
			},
			Validations: []admissionv1.Validation{
				{
					Expression: `!variables.isTooLong`,
					Message:    fmt.Sprintf("%slonger than %d bytes: use wildcards", prefix, annotations.MaxRateLimitsBytes),
				},
				{
					Expression: `!variables.hasTooMany`,
					Message:    fmt.Sprintf("%smore than %d entries: use wildcards", prefix, annotations.MaxRateLimits),
				},
				denyEntry("variables.invalid", "must be [CALLER [METHOD]] RATE, such as web 100/s or ops/* shop.Cart/Get 600/m, "+
					"with a rate from 1 to 1000000 and no comment"),
				denyEntry("variables.repeated", "has the same caller and method as an earlier entry: remove one of them"),
			},
		},
	}
	return []any{policy, validatingBinding(RateLimitsPolicyName, admissionv1.Deny)}
}
