package authz

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// ReportedPrefix begins the names of the proposed rules for calls that only the caller reported.
const ReportedPrefix = "reported-by-"

// maxName leaves room for a suffix within the 253-byte limit of object names.
const maxName = 240

// maxMethod is the maximum length of a service or method name in the CRD schema.
const maxMethod = 320

// Propose returns a shadow-mode policy for each workload whose sidecars have reported calls. The policy allows the
// observed tunnels, and calls to methods that exist. A proposal never reuses the name of an enforced policy or of a
// policy with other targets, because applying the proposal would disable that policy.
//
// With byService, a caller may use all methods of the services that it called, unless a policy denied it one of them.
func (r *Report) Propose(byService bool) []*Policy {
	policies := []*Policy{}
	for _, w := range r.Workloads {
		rules := r.proposeRules(w.Name, byService)
		if len(rules) == 0 && w.Reporting == 0 {
			continue
		}
		target := TargetOf(w.Name)
		name := freeName(target.Name, func(name string) bool {
			return slices.ContainsFunc(policies, func(p *Policy) bool { return p.Name == name }) ||
				slices.ContainsFunc(r.Policies, func(p PolicyView) bool {
					return p.Name == name && (p.Mode != ModeShadow || !slices.Equal(p.Targets, []Target{target}))
				})
		})
		p := New(r.Namespace, name, ModeShadow, target)
		p.Spec.Rules = rules
		policies = append(policies, p)
	}
	return policies
}

// Proposes reports whether [Report.Propose] writes a rule for a row. A caller's own report never opens a whole port,
// and never overrides an enforced policy, which may have denied the call.
func (r *Report) Proposes(row *Row) bool {
	if !row.CallerOnly {
		return row.Passed() && row.IsProposable() && !row.IsHidden()
	}
	_, _, isMethod := ParsePath("/" + row.Method)
	return isMethod && len(row.Method) <= maxMethod && nameSyntax.MatchString(row.Caller.Workload) &&
		(row.Permitted || !r.IsEnforced(row.Workload))
}

// usage is what one caller used of a workload.
type usage struct {
	received, reported []string // methods that the server reported, and that only the caller reported
	ports              []int32
	restricted         map[string]bool // services with a method that was, or may have been, denied
}

// usageOf returns a workload's callers in the order of the rows, and what they used.
func (r *Report) usageOf(workload string) (callers []Reference, used map[Reference]*usage) {
	used = map[Reference]*usage{}
	for _, row := range r.Rows {
		if row.Workload != workload {
			continue
		}
		c := Reference{row.Caller.Namespace, row.Caller.Workload}
		if used[c] == nil {
			callers, used[c] = append(callers, c), &usage{restricted: map[string]bool{}}
		}
		switch u := used[c]; {
		case !r.Proposes(&row):
			if service, _, _ := strings.Cut(row.Method, "/"); !row.Passed() {
				u.restricted[service] = true
			}
		case row.Port != 0:
			u.ports = append(u.ports, int32(row.Port))
		case row.CallerOnly:
			u.reported = append(u.reported, row.Method)
		default:
			u.received = append(u.received, row.Method)
		}
	}
	return callers, used
}

// proposeRules returns up to three rules for each caller of a workload: for its calls, for the further calls that only
// the caller reported, and for its tunnels.
func (r *Report) proposeRules(workload string, byService bool) (rules []Rule) {
	add := func(c Reference, prefix string, rule Rule) {
		name := prefix + c.Name
		if c.Namespace != r.Namespace {
			name += "." + c.Namespace
		}
		rule.Name = freeName(name, func(name string) bool {
			return slices.ContainsFunc(rules, func(r Rule) bool { return r.Name == name })
		})
		rule.Sources = []Source{{Type: TypeWorkload, Workload: &c}}
		rules = append(rules, rule)
	}
	callers, used := r.usageOf(workload)
	for _, c := range callers {
		u := used[c]
		isWhole := func(service string) bool { return byService && !u.restricted[service] }
		if u.received != nil {
			rule := r.ruleFor(u.received, isWhole)
			add(c, "from-", rule)
			u.reported = slices.DeleteFunc(u.reported, func(method string) bool {
				return rule.Covers(Call{Path: "/" + method, IsGRPC: true})
			})
		}
		if len(u.reported) > 0 {
			add(c, ReportedPrefix, r.ruleFor(u.reported, isWhole))
		}
		if u.ports != nil {
			add(c, "tcp-from-", Rule{Ports: slices.Compact(slices.Sorted(slices.Values(u.ports)))})
		}
	}
	return rules
}

// ruleFor returns a rule that allows the methods, and all methods of the services that isWhole selects.
func (r *Report) ruleFor(methods []string, isWhole func(service string) bool) Rule {
	rule := Rule{GRPC: groupByService(methods)}
	if rule.GRPC == nil {
		rule.AllCalls = new(true)
	}
	for i, s := range rule.GRPC {
		if isWhole(s.Service) {
			rule.GRPC[i].Methods = []string{Any}
		}
	}
	return rule
}

// groupByService groups methods by gRPC service. It returns nil, which allows all calls, if any call was not gRPC.
func groupByService(called []string) (services []GRPCService) {
	if slices.Contains(called, callstats.MethodHTTP) {
		return nil
	}
	methods := map[string][]string{}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(called))) {
		service, method, _ := strings.Cut(name, "/")
		methods[service] = append(methods[service], method)
	}
	for _, service := range slices.Sorted(maps.Keys(methods)) {
		services = append(services, GRPCService{service, methods[service]})
	}
	return services
}

// freeName returns base, with a numeric suffix if base is taken.
func freeName(base string, isTaken func(string) bool) string {
	base = strings.TrimRight(base[:min(len(base), maxName)], ".-")
	name := base
	for i := 2; isTaken(name); i++ {
		name = fmt.Sprintf("%s-%d", base, i)
	}
	return name
}
