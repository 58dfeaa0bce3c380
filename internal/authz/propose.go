package authz

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// maxName leaves room for a suffix within the 253-byte limit of object names.
const maxName = 240

// Propose returns a shadow-mode policy for each workload whose sidecars have reported calls. The policy allows the
// observed tunnels, and calls to methods that exist. A proposal never reuses the name of an enforced policy or of a
// policy with other targets, because applying the proposal would disable that policy.
func (r *Report) Propose() []*Policy {
	policies := []*Policy{}
	for _, w := range r.Workloads {
		rules := r.proposeRules(w.Name)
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

// proposeRules returns up to two rules for each caller of a workload: one for its calls and one for its tunnels.
func (r *Report) proposeRules(workload string) (rules []Rule) {
	var callers []Reference
	methods, ports := map[Reference][]string{}, map[Reference][]int32{}
	for _, row := range r.Rows {
		if row.Workload != workload || !row.Passed() || !row.IsProposable() || row.IsHidden() {
			continue
		}
		c := Reference{row.Caller.Namespace, row.Caller.Workload}
		if methods[c] == nil && ports[c] == nil {
			callers = append(callers, c)
		}
		if row.Port != 0 {
			ports[c] = append(ports[c], int32(row.Port))
		} else {
			methods[c] = append(methods[c], row.Method)
		}
	}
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
	for _, c := range callers {
		if methods[c] != nil {
			add(c, "from-", Rule{GRPC: groupByService(methods[c])})
		}
		if ports[c] != nil {
			add(c, "tcp-from-", Rule{Ports: slices.Compact(slices.Sorted(slices.Values(ports[c])))})
		}
	}
	return rules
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
