package preflight

import (
	"context"
	"net/http"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

// wildcardsSince is the bootstrap version of the first agents that read wildcards in authorization rules.
const wildcardsSince = 5

// checkBroadRules reports the authorization rules that allow all calls, or all methods of a service.
func (c *cluster) checkBroadRules(ctx context.Context) {
	if c.controller == nil {
		return
	}
	const about = "rules that allow all"
	var omitting, explicit []string
	err := kubeclient.Each(ctx, c.Client, authz.PoliciesPath, "", func(p *authz.Policy) {
		for _, rule := range p.Spec.Rules {
			if rule.AllowsAllByOmission() {
				omitting = append(omitting, p.Key().String()+" (rule "+rule.Name+")")
			}
		}
		if slices.ContainsFunc(p.Spec.Rules, authz.Rule.HasWildcard) {
			explicit = append(explicit, p.Key().String())
		}
	})
	switch {
	case kubeclient.Code(err) == http.StatusNotFound:
	case err != nil:
		c.add(about, Unknown, reason(err), "")
	case len(omitting) > 0:
		c.add(about, Note, "grpc or methods is omitted or empty in "+abbreviate(omitting),
			"these rules allow all calls, or all methods of a service: list the methods, or confirm with "+
				`allCalls: true or methods: ["*"] once all agents are later than v0.3.0`)
	}
	if len(explicit) > 0 {
		c.checkWildcards(ctx, explicit)
	}
}

// checkWildcards reports whether all agents can read the given policies, which have wildcards.
func (c *cluster) checkWildcards(ctx context.Context, policies []string) {
	const about = "rules with wildcards"
	var old []string
	err := c.EachAgentPod(ctx, c.agents, func(p *corev1.Pod) {
		version, _ := strconv.Atoi(p.Annotations[annotations.BootstrapVersion])
		if version < wildcardsSince && p.Status.Phase == corev1.PodRunning && !slices.Contains(old, p.Spec.NodeName) {
			old = append(old, p.Spec.NodeName)
		}
	})
	switch found := "used by " + abbreviate(policies); {
	case err != nil:
		c.add(about, Unknown, reason(err), "")
	case len(old) > 0:
		c.add(about, Missing, found+", but agents of v0.3.0 or earlier run on "+describeNodes(old),
			`on these nodes, these policies allow no calls: complete the upgrade, or remove allCalls and methods: ["*"]`)
	default:
		c.add(about, Good, found, `remove allCalls and methods: ["*"] before a rollback to v0.3.0`)
	}
}
