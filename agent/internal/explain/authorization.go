//go:build linux

package explain

import (
	"cmp"
	"net/http"
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/xds/resources"
)

const codePermissionDenied, httpForbidden = "PERMISSION_DENIED", "403"

// authorize evaluates the AuthorizationPolicies of the called pod, which may be nil, and adds the decision. It returns
// the zero result unless the pod's sidecar denies the call.
func (c *call) authorize(r *kube.Record, port uint16, isEncrypted bool) result {
	if r == nil {
		return result{}
	}
	add := func(format string, args ...any) *shortForm {
		return c.addOnce(aboutAuthorization, phrasef(format, args...))
	}
	rules, _ := c.Store.Policies().For(&r.Pod)
	active, _ := rules.Active()
	policies := about(r.Namespace, active.String())
	switch {
	case len(active) == 0:
		if others := c.Store.Policies().InNamespace(r.Namespace); len(others) > 0 {
			add("all callers are allowed: no policy in namespace %s lists %s in its targetRefs",
				namespaceName(r.Namespace), plain(authz.WorkloadOf(&r.Pod)))
		}
		return result{}
	case !isEncrypted || c.caller == nil:
		add("plaintext calls are not checked by %s", policies).as(warning)
		return result{}
	}
	workload := authz.TargetOf(authz.WorkloadOf(&c.caller.Pod))
	caller := mtls.Identity{Namespace: c.namespace, ServiceAccount: c.caller.ServiceAccount, Workload: workload.Name}
	sent := authz.Call{Caller: caller, Port: port, Method: c.request.Verb, Path: c.Path, IsGRPC: !c.isHTTP}
	for _, name := range authz.OverrideHeaders {
		if _, ok := c.request.Headers[name]; ok {
			sent.HasOverride = true
		}
	}
	if c.transcoded != "" {
		sent.Method = http.MethodPost
		sent.Path = "/" + c.transcoded
		sent.IsGRPC = true
	}
	if c.tunnelsTo(netip.AddrPortFrom(r.Addr, port)) {
		ports := resources.TunnelPorts(c.Directory, r.UID)
		isGRPC := slices.Contains(ports, resources.TunnelPort{Port: port, GRPC: true})
		sent = resources.TunnelTo(&r.Pod, resources.TunnelPort{Port: port, GRPC: isGRPC})
		sent.Caller = caller
		add("the connection is tunneled, so it is checked by port, not by method")
	}
	decision, rule := rules.Decide(sent)
	switch decision {
	case authz.Allowed:
		add("allowed by rule %s", about(r.Namespace, rule))
		return result{}
	case authz.ShadowRefused:
		add("allowed in shadow mode only; would be denied by %s", policies).as(warning)
		return result{}
	}
	message := authz.Refusal(authz.FormatCaller(caller.Workload, caller.URI().String()), sent.Path, active.String())
	refused := result{codePermissionDenied, about(r.Namespace, message), problem{
		phrasef("the call is denied by %s", policies),
		do("allow %s on port %d for workload %s or service account %s in namespace %s in a policy for %s "+
			"(names must match exactly); see %s",
			plain(sent.Path), port, plain(caller.Workload), plain(caller.ServiceAccount),
			namespaceName(caller.Namespace), plain(authz.WorkloadOf(&r.Pod)),
			commandf("kubectl -n %s get fpauthz -o yaml", namespaceName(r.Namespace))),
	}}
	if sent.Tunnel {
		refused = result{codeUnavailable, "", problem{
			phrasef("the connection is closed, because it is denied by %s", policies),
			do("add a rule with ports: [%d] and without grpc for workload %s in namespace %s to a policy for %s",
				port, plain(caller.Workload), namespaceName(caller.Namespace), plain(authz.WorkloadOf(&r.Pod))),
		}}
	} else if c.isHTTP {
		refused.code = httpForbidden
	}
	for _, p := range active {
		if p.Err != nil {
			refused.advice = do("correct policy %s: %v", p.Key(), p.Err)
		}
	}
	return refused
}

// addTunnelRules adds which rules allow tunnels to each of a pod's ports, if the pod has policies.
func (e *Explainer) addTunnelRules(out *Explanation, r *kube.Record) {
	rules, _ := e.Store.Policies().For(&r.Pod)
	if len(rules) == 0 || !r.AcceptsTunnels {
		return
	}
	for _, port := range resources.TunnelPorts(e.Directory, r.UID) {
		tunnel := resources.TunnelTo(&r.Pod, port)
		active, otherwise := rules.Active()
		var names []phrase
		for _, p := range active {
			for _, rule := range p.Spec.Rules {
				if rule.Covers(tunnel) {
					names = append(names, plain(p.Name+"/"+rule.Name))
				}
			}
		}
		others := phrase("denied")
		if otherwise == authz.ShadowRefused {
			others = "allowed in shadow mode only"
		}
		out.add(aboutAuthorization, "tunnels to port %d: allowed by %s; others are %s",
			port.Port, cmp.Or(abbreviate(names, 3), "no rule"), others)
	}
}
