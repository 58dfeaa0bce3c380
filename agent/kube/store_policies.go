package kube

import (
	"slices"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Policies returns the AuthorizationPolicies.
func (s *Store) Policies() *authz.Set { return &s.policies }

// setPoliciesKnown records that the pods' modes now reflect all policies.
func (s *Store) setPoliciesKnown() {
	s.policies.SetKnown()
	s.localChanged.Notify()
}

// updatePolicies calls [authz.Set.Update], and applies the change to the pods that the policies target.
func (s *Store) updatePolicies(removed []nodecache.Name, added ...*authz.Policy) {
	s.logPolicyWarnings(added)
	s.updateMu.Lock()
	defer s.updateMu.Unlock()
	changed := map[string]authz.Rules{} // old and new versions, by namespace
	addStored := func(name nodecache.Name) {
		if p := s.policies.Get(name); p != nil {
			changed[name.Namespace] = append(changed[name.Namespace], p)
		}
	}
	for _, name := range removed {
		addStored(name)
	}
	for _, p := range added {
		addStored(p.Key())
		changed[p.Namespace] = append(changed[p.Namespace], p)
	}
	s.policies.Update(removed, added...)
	for namespace, policies := range changed {
		for _, r := range s.InNamespace(namespace) {
			if r.TLS != nodecache.TLSDisabled && len(policies.OfPod(&r.Pod)) > 0 {
				s.upsertLocked((*podrecord.Pod)(r))
			}
		}
	}
}

// logPolicyWarnings logs each error and misspelled target that the stored version of a policy does not have.
func (s *Store) logPolicyWarnings(added []*authz.Policy) {
	for _, p := range added {
		message, cause := policyWarning(p)
		isLogged := func(old *authz.Policy) bool {
			_, oldCause := policyWarning(old)
			return old.Name == p.Name && oldCause == cause
		}
		if message != "" && !slices.ContainsFunc(s.policies.InNamespace(p.Namespace), isLogged) {
			s.log.Warn(message, "policy", p.Key().String(), "error", cause)
		}
	}
}

// policyWarning returns what is wrong with a policy, or empty strings.
func policyWarning(p *authz.Policy) (message, cause string) {
	if p.Err != nil {
		return "AuthorizationPolicy is invalid and allows no calls", p.Err.Error()
	}
	if cause := p.MisspeltTarget(); cause != "" {
		return "AuthorizationPolicy has a misspelled target", cause
	}
	return "", ""
}
