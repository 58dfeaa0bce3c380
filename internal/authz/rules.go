package authz

import (
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Rules is a list of policies of one namespace, sorted by name.
type Rules []*Policy

// Call has the attributes of a request or a tunnel that decide whether it is allowed.
type Call struct {
	Caller mtls.Identity
	Port   uint16 // of the called pod

	// Only for requests.
	Method      string // the HTTP method
	Path        string // as sent by the caller, including the query
	IsGRPC      bool   // the content type begins with application/grpc
	HasOverride bool   // the request has one of the [OverrideHeaders]

	// Tunnel is set for a TCP connection whose content the sidecars do not parse. The fields below apply only to tunnels.
	Tunnel     bool
	GRPCPort   bool // the port speaks plaintext gRPC
	Permissive bool // the called pod also accepts plaintext; this affects no decision
}

// Result is the authorization decision for a call.
type Result string

// The values of [Result].
const (
	Allowed       Result = "allowed"
	Refused       Result = "refused"
	ShadowRefused Result = "shadow" // allowed, but would be denied if the policies were enforced
)

// WorkloadOf returns a pod's workload in the form that targets use: KIND/NAME. For a pod with mTLS this is the workload
// that created it, whatever its current owner.
func WorkloadOf(pod *nodecache.Pod) string {
	if pod.Origin != "" {
		return pod.Origin
	}
	if name := mtls.WorkloadOf(pod.Workload.Kind, pod.Workload.Name); name != pod.Workload.Name {
		return "CronJob/" + name
	}
	return format.Workload(pod.Workload.String(), pod.OwnerName)
}

// TargetOf returns the target that names a workload (KIND/NAME).
func TargetOf(workload string) Target {
	kind, name, _ := strings.Cut(workload, "/")
	return Target{Kind: kind, Name: name}
}

// Matches reports whether the target includes a workload (KIND/NAME) of its namespace.
func (t Target) Matches(workload string) bool {
	other := TargetOf(workload)
	if t.Kind == KindRollout && other.Kind == kindDeployment {
		other.Kind = KindRollout
	}
	return t.Kind == KindNamespace || t.Name == other.Name && (t.Kind == other.Kind || other.Kind == Any && t.Kind != kindPod)
}

// Of returns the policies that target any of the workloads (KIND/NAME).
func (r Rules) Of(workloads ...string) Rules {
	return r.filter(func(p *Policy) bool {
		return slices.ContainsFunc(p.Spec.TargetRefs, func(t Target) bool { return slices.ContainsFunc(workloads, t.Matches) })
	})
}

// OfPod returns the policies that apply to a pod. Policies are additive, so those of its possible origins and its
// adopter apply only if no enforced policy protects its own workload.
func (r Rules) OfPod(pod *nodecache.Pod) Rules {
	workload := WorkloadOf(pod)
	if len(pod.PossibleOrigins) == 0 && pod.Adopter == "" {
		return r.Of(workload)
	}
	self := Target{Kind: kindPod, Name: pod.Name}
	workloads := []string{workload, kindPod + "/" + pod.Name}
	own := r.Of(workloads...)
	// If the workload is unknown, a default-deny policy must not hide the rules that allowed the pod's callers.
	isKnown := TargetOf(workload) != self
	isSelf := func(t Target) bool { return t.Kind == self.Kind && t.Name == self.Name }
	for _, p := range own {
		if p.Spec.Mode != ModeShadow && (isKnown || slices.ContainsFunc(p.Spec.TargetRefs, isSelf)) {
			return own
		}
	}
	workloads = append(workloads, pod.PossibleOrigins...)
	possible := r.Of(workloads...)
	if pod.Adopter == "" {
		return possible
	}
	// The adopter's policies must not widen those of the workload that may have created the pod.
	if !isKnown && pod.Workload.Kind != kindPod && possible.AreEnforced() {
		return possible
	}
	return r.Of(append(workloads, pod.Adopter)...)
}

func (r Rules) filter(keep func(*Policy) bool) (kept Rules) {
	for _, p := range r {
		if keep(p) {
			kept = append(kept, p)
		}
	}
	return kept
}

// Active returns the policies that a workload's sidecars evaluate, and the result for calls that none of them allows.
// Policies are additive, so shadow-mode policies are irrelevant once any policy is enforced.
func (r Rules) Active() (active Rules, otherwise Result) {
	if len(r) == 0 {
		return nil, Allowed
	}
	if enforced := r.filter(func(p *Policy) bool { return p.Spec.Mode != ModeShadow }); len(enforced) > 0 {
		return enforced, Refused
	}
	return r, ShadowRefused
}

// AreEnforced reports whether any of the policies is enforced.
func (r Rules) AreEnforced() bool {
	return slices.ContainsFunc(r, func(p *Policy) bool { return p.Spec.Mode != ModeShadow })
}

// HasMethodRules reports whether any policy, in any mode, has a rule that lists gRPC services.
func (r Rules) HasMethodRules() bool {
	return slices.ContainsFunc(r, func(p *Policy) bool {
		return slices.ContainsFunc(p.Spec.Rules, func(rule Rule) bool { return rule.GRPC != nil })
	})
}

// Decide returns the decision that a sidecar makes for a call. If a rule allows the call, it is returned as
// POLICY/RULE. A tunnel must be to a port that accepts tunnels.
func (r Rules) Decide(c Call) (result Result, rule string) {
	active, otherwise := r.Active()
	if rule = active.Match(c); rule != "" {
		return Allowed, rule
	}
	return otherwise, ""
}

// Match returns the first rule that allows the call, in any mode, as POLICY/RULE. It returns "" if no rule matches.
func (r Rules) Match(c Call) string {
	for _, p := range r {
		for _, rule := range p.AllRules() {
			if slices.ContainsFunc(rule.Sources, c.isFrom) && rule.Covers(c) {
				return p.Name + "/" + rule.Name
			}
		}
	}
	return ""
}

// Covers reports whether the rule allows its sources to make a call. It ignores c.Caller.
func (r Rule) Covers(c Call) bool {
	switch {
	case r.Ports != nil && !slices.Contains(r.Ports, int32(c.Port)):
		return false
	case r.HTTP != nil:
		return !c.Tunnel && r.HTTP.match(c)
	case c.Tunnel:
		return r.GRPC == nil && (r.Ports != nil || c.GRPCPort)
	case r.GRPC == nil:
		return true
	}
	service, method, isMethod := ParsePath(c.Path)
	return c.IsGRPC && isMethod && slices.ContainsFunc(r.GRPC, func(s GRPCService) bool {
		return s.Service == service && (s.AllowsAllMethods() || slices.Contains(s.Methods, method))
	})
}

func (c Call) isFrom(s Source) bool {
	caller := c.Caller
	if s.Workload != nil {
		return *s.Workload == Reference{caller.Namespace, caller.Workload}
	}
	a := s.ServiceAccount
	return (a.Namespace == Any || a.Namespace == caller.Namespace) && (a.Name == Any || a.Name == caller.ServiceAccount)
}

// ParsePath parses /package.Service/Method. It rejects paths with a query, an escape or an extra segment, because
// servers interpret such paths differently.
func ParsePath(path string) (service, method string, ok bool) {
	rest, ok := strings.CutPrefix(path, "/")
	service, method, _ = strings.Cut(rest, "/")
	return service, method, ok && serviceSyntax.MatchString(service) && methodSyntax.MatchString(method)
}

// String lists the policies and their rules. The result fits in a trailer: gRPC clients accept 8 kB of trailers.
func (r Rules) String() string {
	const maxPolicies, maxRules, maxBytes = 4, 6, 2000
	var policies []string
	for _, p := range r {
		var names []string
		for _, rule := range p.AllRules() {
			names = append(names, rule.Name)
		}
		rules := "rules: " + abbreviate(names, maxRules)
		if p.Err != nil {
			rules = "cannot be read"
		} else if len(names) == 0 {
			rules = "no rules"
		}
		policies = append(policies, fmt.Sprintf("%s (%s)", p.Key(), rules))
	}
	return fmt.Sprintf("%s %.*s", Kind, maxBytes, abbreviate(policies, maxPolicies))
}

func abbreviate(items []string, shown int) string {
	if len(items) <= shown {
		return strings.Join(items, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(items[:shown], ", "), len(items)-shown)
}

// Refusal returns the status message of a denied call. The arguments come from [FormatCaller] and [Rules.String].
func Refusal(caller, path, policies string) string {
	return caller + " may not call " + path + ": not permitted by " + policies
}

// FormatCaller formats a caller as sidecars do in status messages and call metrics.
func FormatCaller(workload, spiffeID string) string { return workload + " (" + spiffeID + ")" }

// ParseCaller is the inverse of [FormatCaller].
func ParseCaller(text string) (mtls.Identity, bool) {
	workload, uri, _ := strings.Cut(strings.TrimSuffix(text, ")"), " (")
	caller, ok := mtls.ParseIdentity(uri, nil)
	caller.Workload = workload
	return caller, ok && nameSyntax.MatchString(workload) && namespaceSyntax.MatchString(caller.Namespace) && nameSyntax.MatchString(caller.ServiceAccount)
}

// IdentityOf returns the identity for the certificate of a pod that runs with a service account.
func IdentityOf(pod *nodecache.Pod, serviceAccount string) mtls.Identity {
	name := TargetOf(WorkloadOf(pod)).Name
	// An owner name can have characters that a DNS name in a certificate cannot.
	if len(validation.IsDNS1123Subdomain(name)) > 0 {
		name = pod.Name
	}
	return mtls.Identity{Namespace: pod.Namespace, ServiceAccount: serviceAccount, Workload: name, UID: pod.UID}
}

// AllowsAllByOmission reports whether the rule allows all calls, or all methods of a service, without a wildcard. That
// may be an accident, because kubectl and the API server drop a field without a value. The chart's
// authorization-rules.yaml denies such a rule unless it is already stored.
func (r Rule) AllowsAllByOmission() bool {
	return r.GRPC == nil && r.Ports == nil && r.AllCalls == nil ||
		slices.ContainsFunc(r.GRPC, func(s GRPCService) bool { return s.Methods == nil })
}
