package report

import (
	"fmt"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/resources"
	"github.com/fingerpost/fingerpost/xds/routes"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
)

// reasonConflicted marks a route that lost a Service port to a route of another kind (GEP-1294). The Gateway API module
// has no constant for it.
const reasonConflicted gatewayv1.RouteConditionReason = "Conflicted"

// reasonNotRedirected marks a route that applications' connections skip on every port.
const reasonNotRedirected gatewayv1.RouteConditionReason = "NotRedirected"

// reasonOverBudget marks a route for which its namespace has no room.
const reasonOverBudget gatewayv1.RouteConditionReason = "BudgetExceeded"

// maxCondition limits a condition's message, in bytes. The API allows 32 KiB.
const maxCondition = 4096

// ParentStatuses returns a route's status for each parent that is a Service, in spec order. Gateway parents are left to
// their own controllers. The result is deterministic for the same Services, pods and routes.
func ParentStatuses(r *nodecache.Route, services resources.Services) []gateway.ParentStatus {
	var out []gateway.ParentStatus
	var faults []ruleFault
	var refs metav1.Condition
	for _, p := range r.Parents {
		if !p.IsService() {
			continue
		}
		if out == nil { // compute once for all parents
			faults, refs = ruleFaults(r), resolvedRefsCondition(r, services)
		}
		conditions := []metav1.Condition{acceptedCondition(r, p, services, faults)}
		if r.Refused == "" { // otherwise the backends are unknown
			conditions = append(conditions, refs)
		}
		if conditions[0].Status == metav1.ConditionTrue && len(faults) > 0 {
			conditions = append(conditions, condition(gatewayv1.RouteConditionPartiallyInvalid, true, faults[0].reason, dropped(faults)))
		}
		for i := range conditions {
			conditions[i].ObservedGeneration = r.Generation
		}
		out = append(out, gateway.ParentStatus{Parent: p, Conditions: conditions})
	}
	return out
}

func condition(t gatewayv1.RouteConditionType, holds bool, reason gatewayv1.RouteConditionReason, message string) metav1.Condition {
	c := metav1.Condition{Type: string(t), Status: metav1.ConditionFalse, Reason: string(reason), Message: format.Truncate(message, maxCondition)}
	if holds {
		c.Status = metav1.ConditionTrue
	}
	return c
}

// ruleFault describes an invalid rule, or an invalid part of one.
type ruleFault struct {
	rule, detail string
	reason       gatewayv1.RouteConditionReason
	isServed     bool // the rule is served without the part; otherwise its calls fail
}

// ruleFaults returns at most one fault per rule.
func ruleFaults(r *nodecache.Route) []ruleFault {
	var out []ruleFault
	envoy := routes.UnsupportedRules(r)
	for i, rule := range r.Rules {
		f := ruleFault{rule: ruleName(r, i), reason: gatewayv1.RouteReasonUnsupportedValue}
		switch {
		case rule.Refused != "":
			f.detail, f.reason = rule.Detail, gatewayv1.RouteConditionReason(rule.Refused)
		case envoy[i] != nil:
			f.detail = format.OneLine(envoy[i])
		case len(rule.Ignored) > 0:
			f.detail = strings.Join(rule.Ignored, "; ")
			f.isServed = slices.ContainsFunc(rule.Matches, func(m nodecache.RouteMatch) bool { return !m.Impossible })
		default:
			continue
		}
		out = append(out, f)
	}
	return out
}

// dropped returns the PartiallyInvalid message. The Gateway API requires the prefix "Dropped Rule".
func dropped(faults []ruleFault) string {
	var texts []string
	for _, f := range faults {
		if f.isServed {
			texts = append(texts, fmt.Sprintf("Dropped Rule %s in part: %s. The rest of the rule applies", f.rule, f.detail))
		} else {
			texts = append(texts, fmt.Sprintf("Dropped Rule %s: %s. Calls that match the rule fail", f.rule, f.detail))
		}
	}
	return strings.Join(texts, ". ")
}

// ruleName returns the index of a rule, and its name if it has one.
func ruleName(r *nodecache.Route, i int) string {
	if name := r.Rules[i].Name; name != "" {
		return fmt.Sprintf("%d (%s)", i, name)
	}
	return fmt.Sprint(i)
}

func acceptedCondition(r *nodecache.Route, p nodecache.RouteParent, services resources.Services, faults []ruleFault) metav1.Condition {
	no := func(reason gatewayv1.RouteConditionReason, format string, args ...any) metav1.Condition {
		return condition(gatewayv1.RouteConditionAccepted, false, reason, fmt.Sprintf(format, args...))
	}
	v := services.Service(p.Name)
	if v == nil {
		return no(gatewayv1.RouteReasonNoMatchingParent, "Service %s not found; create it or fix parentRefs", p.Name)
	}
	alone := &nodecache.Route{Parents: []nodecache.RouteParent{p}}
	var ports []nodecache.ServicePort
	for _, port := range v.Ports {
		if routetable.Attached(alone, p.Name, port) {
			ports = append(ports, port)
		}
	}
	switch {
	case len(ports) == 0:
		return no(gatewayv1.RouteReasonNoMatchingParent,
			"Service %s has no TCP port%s (available: %s); fix parentRefs or the Service",
			p.Name, parentPort(p), portsOf(v.KubeService))
	case r.Refused != "":
		return no(reasonOverBudget, "Route is ignored: %s", r.Refused)
	case len(r.Rules) == 0:
		return no(gatewayv1.RouteReasonUnsupportedValue, "Route has no rules; add at least one")
	case len(faults) == len(r.Rules) && !slices.ContainsFunc(faults, func(f ruleFault) bool { return f.isServed }):
		var texts []string
		for _, f := range faults {
			texts = append(texts, "rule "+f.rule+": "+f.detail)
		}
		return no(faults[0].reason, "All rules are invalid: %s. Calls that match them fail", strings.Join(texts, "; "))
	}
	coverage := coverageOf(r, v, ports, services)
	if !coverage.applies {
		reason, message := coverage.refusal()
		return no(reason, "%s", message)
	}
	message := "Route is accepted" + coverage.exceptions()
	if r.Ignored != "" {
		message += "; " + r.Ignored
	}
	return condition(gatewayv1.RouteConditionAccepted, true, gatewayv1.RouteReasonAccepted, message)
}

// resolvedRefsCondition returns the ResolvedRefs condition. It is the same for all parents because backends belong to
// the route.
func resolvedRefsCondition(r *nodecache.Route, services resources.Services) metav1.Condition {
	var reason gatewayv1.RouteConditionReason
	problemsOf := func(what string, backends func(*nodecache.RouteRule) []nodecache.RouteBackend) (texts []string) {
		for i := range r.Rules {
			all := backends(&r.Rules[i])
			for j := range all {
				why, text := backendProblem(&all[j], services)
				if why == "" {
					continue
				}
				if reason == "" {
					reason = why
				}
				texts = append(texts, fmt.Sprintf("rule %s, %s %d: %s", ruleName(r, i), what, j, text))
			}
		}
		return texts
	}
	var message []string
	if texts := problemsOf("backend", func(rule *nodecache.RouteRule) []nodecache.RouteBackend { return rule.Backends }); texts != nil {
		message = append(message, strings.Join(texts, "; ")+". Calls routed to these backends fail")
	}
	if texts := problemsOf("mirror", func(rule *nodecache.RouteRule) []nodecache.RouteBackend { return rule.Mirrors }); texts != nil {
		message = append(message, strings.Join(texts, "; ")+". Calls are not mirrored to these backends")
	}
	if reason == "" {
		return condition(gatewayv1.RouteConditionResolvedRefs, true, gatewayv1.RouteReasonResolvedRefs, "All references are resolved")
	}
	return condition(gatewayv1.RouteConditionResolvedRefs, false, reason, strings.Join(message, ". "))
}

// tlsAppProtocols lists the appProtocol values that imply TLS. Calls are sent in plaintext.
var tlsAppProtocols = []string{"https", "tls", "kubernetes.io/wss"}

// backendProblem returns why calls cannot reach a backend. The reason is empty if they can.
func backendProblem(b *nodecache.RouteBackend, services resources.Services) (gatewayv1.RouteConditionReason, string) {
	switch reason := gatewayv1.RouteConditionReason(b.Refused); {
	case reason == gatewayv1.RouteReasonInvalidKind:
		return reason, "unsupported backend kind; reference a Service"
	case reason == gatewayv1.RouteReasonRefNotPermitted:
		return reason, fmt.Sprintf("no ReferenceGrant in namespace %s permits the reference to Service %s; create one",
			b.Service.Namespace, b.Service.Name)
	case b.Detail != "":
		return reason, b.Detail
	case b.Port == 0:
		return gatewayv1.RouteReasonBackendNotFound, fmt.Sprintf("the reference to Service %s has no port; add one", b.Service)
	case reason != "":
		return reason, fmt.Sprintf("Service %s cannot be called", b.Service)
	}
	v := services.Service(b.Service)
	if v == nil {
		return gatewayv1.RouteReasonBackendNotFound, fmt.Sprintf("Service %s not found; create it or fix backendRefs", b.Service)
	}
	if !endpoints.Callable(v.KubeService, b.Port) {
		if v.External != "" {
			return gatewayv1.RouteReasonInvalidKind,
				fmt.Sprintf("Service %s has unsupported type ExternalName; reference a Service with pods", b.Service)
		}
		return gatewayv1.RouteReasonBackendNotFound,
			fmt.Sprintf("Service %s has no TCP port %d (available: %s); fix backendRefs or the Service",
				b.Service, b.Port, portsOf(v.KubeService))
	}
	for _, p := range v.Ports {
		if p.Port == b.Port && slices.Contains(tlsAppProtocols, strings.ToLower(p.AppProtocol)) {
			return gatewayv1.RouteReasonUnsupportedProtocol,
				fmt.Sprintf("port %d of Service %s has appProtocol %s, but calls are sent in plaintext; use a port without TLS",
					p.Port, b.Service, p.AppProtocol)
		}
	}
	return "", ""
}

// parentPort describes the port that a parentRef selects. It returns "" for all ports.
func parentPort(p nodecache.RouteParent) string {
	text := ""
	if p.Port != 0 {
		text += fmt.Sprintf(" %d", p.Port)
	}
	if p.Section != "" {
		text += fmt.Sprintf(" named %s", p.Section)
	}
	return text
}

func portsOf(f *nodecache.KubeService) string {
	var ports []string
	for _, p := range f.Ports {
		text := fmt.Sprint(p.Port)
		if p.Name != "" {
			text += " " + p.Name
		}
		ports = append(ports, text)
	}
	if len(ports) == 0 {
		return "none"
	}
	return strings.Join(ports, ", ")
}
