package injection

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/fingerpost/fingerpost/internal/annotations"
)

// The sidecar's requests if nothing else sets them. The CPU request is also the sidecar's scheduling weight: with much
// less, a busy application starves it.
const (
	DefaultCPURequest    = "100m"
	DefaultMemoryRequest = "64Mi"
)

// idleMemory is what a sidecar needs before its first call; see docs/reference/sizing.md.
const idleMemory = "18Mi"

// Resources are the sidecar's requests and limits for pods that have no annotation for them, on the pod or its
// namespace. Each is a Kubernetes quantity, such as 100m or 64Mi. An empty request means [DefaultCPURequest] or
// [DefaultMemoryRequest], and an empty limit means no limit.
type Resources struct {
	CPURequest, CPULimit, MemoryRequest, MemoryLimit string
}

// sidecarResource is a resource with the annotations that set it.
type sidecarResource struct {
	name           corev1.ResourceName
	request, limit string
	defaultRequest string
	syntax         *annotations.Resource
}

var sidecarResources = []sidecarResource{
	{corev1.ResourceCPU, cpuRequestAnnotation, cpuLimitAnnotation, DefaultCPURequest, annotations.CPU},
	{corev1.ResourceMemory, memoryRequestAnnotation, memoryLimitAnnotation, DefaultMemoryRequest, annotations.Memory},
}

// annotations returns the equivalent annotations.
func (r Resources) annotations() map[string]string {
	return map[string]string{
		cpuRequestAnnotation:    cmp.Or(r.CPURequest, DefaultCPURequest),
		cpuLimitAnnotation:      r.CPULimit,
		memoryRequestAnnotation: cmp.Or(r.MemoryRequest, DefaultMemoryRequest),
		memoryLimitAnnotation:   r.MemoryLimit,
	}
}

func (r Resources) check() error {
	values := r.annotations()
	for _, s := range sidecarResources {
		request, limit := values[s.request], values[s.limit]
		switch {
		case !isQuantity(request):
			return fmt.Errorf("invalid sidecar %s request %q: %s", s.name, request, s.syntax.MustBe)
		case limit != "" && !isQuantity(limit):
			return fmt.Errorf("invalid sidecar %s limit %q: %s", s.name, limit, s.syntax.MustBe)
		case request != s.defaultRequest && textExceeds(request, limit):
			return fmt.Errorf("invalid sidecar %s request %s: must not exceed the limit %s", s.name, request, limit)
		}
		for _, text := range []string{request, limit} {
			if s.syntax.WrongUnit.MatchString(text) {
				return fmt.Errorf("invalid unit in sidecar %s %q: use a value such as %s", s.name, text, s.defaultRequest)
			}
		}
	}
	return nil
}

// resources returns the sidecar's requests and limits. [resourceVariables] is the CEL equivalent. ns is nil if unknown.
//
// A pod with pod-level resources inherits nothing: its sidecar shares the pod's resources, and an additional request
// could exceed them.
func (p *pod) resources(ns *corev1.Namespace, defaults Resources) corev1.ResourceRequirements {
	switch {
	case p.hasPodResources():
		return resolveResources(p.Annotations)
	case ns == nil:
		return resolveResources(p.Annotations, defaults.annotations())
	}
	return resolveResources(p.Annotations, ns.Annotations, defaults.annotations())
}

// For returns the requests and limits that injection gives the sidecar of a pod. ns is nil if unknown.
func (r Resources) For(template *corev1.PodTemplateSpec, ns *corev1.Namespace) corev1.ResourceRequirements {
	return (&pod{PodTemplateSpec: *template}).resources(ns, r)
}

// whyOutOfMemory returns a message if the sidecar cannot run within its memory limit, and otherwise nil. The usual cause
// is a missing unit. ns is nil if unknown.
func (p *pod) whyOutOfMemory(o Options, ns *corev1.Namespace) []string {
	limit := p.resources(ns, o.Resources).Limits[corev1.ResourceMemory]
	isTooLow := !limit.IsZero() && limit.Cmp(resource.MustParse(idleMemory)) < 0 // zero means no limit
	if p.mode != Envoy || !isTooLow {
		return nil
	}
	return []string{fmt.Sprintf("the sidecar's memory limit %s is below the %s that an idle sidecar needs: "+
		"use a value such as 128Mi", limit.String(), idleMemory)}
}

// resolveResources takes each amount from the first set of annotations that has a valid value. If a request then
// exceeds its limit, the earlier of the two replaces the other.
func resolveResources(levels ...map[string]string) corev1.ResourceRequirements {
	first := func(s sidecarResource, key string) (text string, level int) {
		level = slices.IndexFunc(levels, func(l map[string]string) bool { return s.syntax.Accepts(l[key]) })
		if level >= 0 {
			text = levels[level][key]
		}
		return text, level
	}
	var r corev1.ResourceRequirements
	set := func(list *corev1.ResourceList, name corev1.ResourceName, text string) {
		if text == "" {
			return
		}
		if *list == nil {
			*list = corev1.ResourceList{}
		}
		(*list)[name] = resource.MustParse(text)
	}
	for _, s := range sidecarResources {
		request, requestLevel := first(s, s.request)
		limit, limitLevel := first(s, s.limit)
		switch {
		case !textExceeds(request, limit):
		case limitLevel <= requestLevel:
			request = limit
		default:
			limit = request
		}
		set(&r.Requests, s.name, request)
		set(&r.Limits, s.name, limit)
	}
	return r
}

// resourceVariables defines the CEL variables requests and limits, which map resource names to quantities. They need
// the variable resources. pod and namespace are CEL expressions for the pod or template, and for its namespace.
func resourceVariables(pod, namespace string) []admissionv1.Variable {
	own, inherited := celAnnotations(pod), celAnnotations(namespace)
	variables := []admissionv1.Variable{{
		Name: "levels",
		Expression: celHasPodResources(pod) + " ? [" + own + "] :\n" +
			"[" + own + ", " + inherited + ", dyn(variables.resources)]",
	}}
	var requests, limits []string
	for _, s := range sidecarResources {
		isSet := func(level, key string) string { return celAccepts(s.syntax, level+`[?`+quote(key)+`].orValue('')`) }
		first := func(key string) string {
			return `(variables.levels.filter(l, ` + isSet("l", key) + `).map(l, string(l[` + quote(key) + `])) + [''])[0]`
		}
		name := string(s.name)
		request, limit, both := "variables."+name+"Request", "variables."+name+"Limit", "variables."+name
		limitIsEarlier := `variables.levels.filter(l, ` + isSet("l", s.request) + ` || ` + isSet("l", s.limit) + `)` +
			`.map(l, ` + isSet("l", s.limit) + `)[0]`
		variables = append(variables,
			admissionv1.Variable{Name: name + "Request", Expression: first(s.request)},
			admissionv1.Variable{Name: name + "Limit", Expression: first(s.limit)},
			admissionv1.Variable{Name: name, Expression: `!` + celTextExceeds(request, limit) + ` ? [` + request + `, ` + limit + "] :\n" +
				limitIsEarlier + ` ? [` + limit + `, ` + limit + `] : [` + request + `, ` + request + `]`})
		entry := func(value string) string { return `?` + quote(name) + `: optional.ofNonZeroValue(` + value + `)` }
		requests, limits = append(requests, entry(both+"[0]")), append(limits, entry(both+"[1]"))
	}
	return append(variables,
		admissionv1.Variable{Name: "requests", Expression: "{" + strings.Join(requests, ", ") + "}"},
		admissionv1.Variable{Name: "limits", Expression: "{" + strings.Join(limits, ", ") + "}"})
}

// variable returns the CEL variable resources, which is [Resources.annotations].
func (r Resources) variable() admissionv1.Variable {
	values := map[string]any{}
	for key, value := range r.annotations() {
		values[key] = value
	}
	return admissionv1.Variable{Name: "resources", Expression: cel(values, "")}
}

func celAnnotations(object string) string {
	return `dyn(` + object + `.?metadata.annotations.orValue({}))`
}

// resourceRules deny pods whose own annotations are invalid. An invalid annotation on a namespace is ignored instead,
// so that it cannot remove the sidecars of the whole namespace.
func resourceRules() []rule {
	var list []rule
	getsSidecar := func(p *pod) bool { return p.mode == Envoy && !p.isInjected() }
	for _, s := range sidecarResources {
		value := func(key, fallback string) string {
			return `object.metadata.?annotations[?` + quote(key) + `].orValue(` + fallback + `)`
		}
		for _, key := range []string{s.request, s.limit} {
			list = append(list, podRule(
				func(p *pod) bool {
					text, ok := p.Annotations[key]
					return ok && !isQuantity(text)
				},
				`!`+celIsQuantity(value(key, `'1'`)),
				"invalid annotation "+key+": "+s.syntax.MustBe))
			// Pods that request 128m of memory do run, and an upgrade must not deny them. That value is only ignored.
			if key != memoryRequestAnnotation {
				list = append(list, podRule(
					func(p *pod) bool { return getsSidecar(p) && s.syntax.WrongUnit.MatchString(p.Annotations[key]) },
					celEnvoy+celNotInjected+celHasWrongUnit(s.syntax, value(key, `''`)),
					"invalid annotation "+key+": "+s.syntax.MustBe))
			}
		}
		list = append(list,
			podRule(
				func(p *pod) bool {
					return getsSidecar(p) && textExceeds(p.Annotations[s.request], p.Annotations[s.limit])
				},
				celEnvoy+celNotInjected+celTextExceeds(value(s.request, `''`), value(s.limit, `''`)),
				"invalid annotation "+s.request+": must not exceed "+s.limit),
			podRule(
				// A container's request defaults to its limit.
				func(p *pod) bool {
					return getsSidecar(p) && p.lacksRoom(s.name, cmp.Or(p.Annotations[s.request], p.Annotations[s.limit]))
				},
				celEnvoy+celNotInjected+celLacksRoom(s.name, value(s.request, value(s.limit, `''`))),
				fmt.Sprintf("the pod-level resources leave no room for the sidecar's %s: increase spec.resources, "+
					"or remove the annotations %s and %s", s.name, s.request, s.limit)))
	}
	return append(list, concurrencyRule())
}

// failsClosed reports whether a pod that cannot be injected is denied even if only its namespace has the label. A
// mistake in a resource annotation must not take a pod out of strict mode.
func (p *pod) failsClosed() bool { return p.isStrict() && p.firstRefusal(resourceRules()) != "" }

func celFailsClosed() string {
	return celStrict + " && (" + strings.Join(mapped(resourceRules(), func(r rule) string { return "(" + r.cel + ")" }), " ||\n") + ")"
}

// A LimitRange can give the sidecar a CPU limit below [DefaultCPURequest], which would make the pod invalid. The API
// server applies that limit after injection, and then invokes the policy or webhook again, which lowers the request.

// lowerRequest returns the patch that lowers an injected sidecar's default CPU request to its limit, if necessary.
func (p *pod) lowerRequest() []operation {
	for i, c := range p.Spec.InitContainers {
		request := c.Resources.Requests.Cpu()
		limit, isLimited := c.Resources.Limits[corev1.ResourceCPU]
		if c.Name == Container && request.Equal(resource.MustParse(DefaultCPURequest)) && isLimited && limit.Cmp(*request) < 0 {
			return []operation{{"add", fmt.Sprintf("/spec/initContainers/%d/resources/requests/cpu", i), limit.String()}}
		}
	}
	return nil
}

// celAboveLimit is the condition of [pod.lowerRequest], for the container c.
var celAboveLimit = `c.name == ` + quote(Container) +
	` && dyn(c).?resources.requests.cpu.orValue('') == ` + quote(DefaultCPURequest) +
	` && ` + celTextExceeds(quote(DefaultCPURequest), `dyn(c).?resources.limits.cpu.orValue('')`)

// celLowerRequest is [pod.lowerRequest] in CEL.
var celLowerRequest = `object.spec.?initContainers.orValue([]).transformList(i, c, ` + celAboveLimit + `, ` +
	add(`'/spec/initContainers/' + string(i) + '/resources/requests/cpu'`, `dyn(c).resources.limits.cpu`) + `)`

// orAboveLimit extends a condition to the pods that need [pod.lowerRequest].
func orAboveLimit(c admissionv1.MatchCondition) admissionv1.MatchCondition {
	c.Expression += ` || object.spec.?initContainers.orValue([]).exists(c, ` + celAboveLimit + `)`
	return c
}
