package preflight

import (
	"context"
	"net/http"
	"strconv"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/cluster/startuptaint"
)

// checkAutoscaler looks for node autoscalers, and explains how to declare the startup taint to each of them. An
// autoscaler that takes the taint for a permanent one adds no nodes for pending pods.
func (c *cluster) checkAutoscaler(ctx context.Context) {
	const about, taint = "autoscaler", startuptaint.AutoscalerKey + ":NoSchedule"
	advice := "pods on a new node wait for its agent; to delay scheduling instead, set " + string(valueStartupTaint) + " and "
	if c.removesTaint() {
		advice = "to delay scheduling until a new node's agent is ready, "
	}
	var status struct{}
	err := c.Get(ctx, "/api/v1/namespaces/kube-system/configmaps/cluster-autoscaler-status", &status)
	switch {
	case c.platform == "aks":
		c.add(about, Good, "AKS", advice+"add "+taint+" as a node initialization taint, because AKS restores ordinary node pool taints")
	case err == nil:
		c.add(about, Good, "Cluster Autoscaler", advice+"add "+taint+" to your node groups; "+
			"with the older key "+startuptaint.Key+", a node group does not scale up from zero")
	}
	if served, _ := c.serves(ctx, "karpenter.sh/v1", "nodepools"); served { // other checks report discovery errors
		c.add(about, Good, "Karpenter", advice+"add "+taint+" to spec.template.spec.startupTaints of your NodePools, not to taints")
	}
	switch {
	case c.has(about):
	case kubeclient.Code(err) != http.StatusNotFound:
		c.add(about, Unknown, reason(err), "")
	default:
		c.add(about, Good, "no known autoscaler found", "")
	}
	if len(c.nodes.tainted) > 0 && c.daemonSet != nil && !c.removesTaint() {
		c.addWithValues("startup taint", Missing, "on "+describeNodes(c.nodes.tainted)+", but agents do not remove it",
			"no pods are scheduled on these nodes", valueStartupTaint)
	}
}

// removesTaint reports whether the installed agents remove the startup taint.
func (c *cluster) removesTaint() bool {
	if c.daemonSet == nil {
		return false
	}
	on, _ := strconv.ParseBool(variable(agentContainer(&c.daemonSet.Spec.Template.Spec), "FINGERPOST_LIFT_TAINT"))
	return on
}
