package preflight

import (
	"context"
	"net/http"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

// checkTunnels reports the effects of v0.2.0 agents, which know neither tunnels nor rules with ports. Without the
// controller there is no mTLS, so they have none.
func (c *cluster) checkTunnels(ctx context.Context) {
	if c.controller == nil {
		return
	}
	var old []string
	_ = c.EachAgentPod(ctx, c.agents, func(p *corev1.Pod) { // the "agents" check reports errors
		_, isNew := p.Annotations[annotations.BootstrapVersion]
		if !isNew && p.Status.Phase == corev1.PodRunning && !slices.Contains(old, p.Spec.NodeName) {
			old = append(old, p.Spec.NodeName)
		}
	})
	if len(old) > 0 {
		c.add("tunnels", Note, "agents of v0.2.0 or earlier run on "+describeNodes(old),
			"pods on these nodes accept no tunnels, so mTLS covers only their HTTP traffic: complete the upgrade")
	}
	c.checkPortRules(ctx, old)
}

// checkPortRules reports the risks for policies that use ports. oldAgents has the nodes with a v0.2.0 agent.
func (c *cluster) checkPortRules(ctx context.Context, oldAgents []string) {
	const about = "rules with ports"
	var users []string
	err := kubeclient.Each(ctx, c.Client, authz.PoliciesPath, "", func(p *authz.PortsUsage) {
		if p.UsesPorts() {
			users = append(users, p.String())
		}
	})
	var crd metav1.PartialObjectMetadata
	if err == nil && len(users) > 0 {
		err = c.Get(ctx, authz.CRDsPath+"/"+authz.CRDName, &crd)
	}
	found := "used by " + abbreviate(users)
	switch {
	case kubeclient.Code(err) == http.StatusNotFound, err == nil && len(users) == 0:
	case err != nil:
		c.add(about, Unknown, reason(err), "")
	case len(oldAgents) > 0:
		c.add(about, Note, found+", but agents of v0.2.0 or earlier run on "+describeNodes(oldAgents),
			"on these nodes, these policies allow no calls: complete the upgrade, or delete the rules that have ports")
	case crd.Annotations[authz.PortsAnnotation] == authz.PortsUnused:
		c.add(about, Note, found+", but the controller has not recorded that on the CRD",
			"a rollback to v0.2.0 would make these rules allow all calls: check the controller's version and logs")
	default:
		c.add(about, Good, found, "delete these rules before a rollback to v0.2.0")
	}
}
