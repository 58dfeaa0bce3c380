package preflight

import (
	"context"
	"fmt"
	"net/url"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
)

// checkPlacement warns if all replicas of the controller share one of several nodes.
func (c *cluster) checkPlacement(ctx context.Context) {
	const about = "controller placement"
	if c.controller == nil || c.nodesErr != nil || len(c.nodes.linux) < 2 {
		return
	}
	var nodes []string
	path := "/api/v1/namespaces/" + url.PathEscape(c.agents) + "/pods"
	err := kubeclient.Each(ctx, c.Client, path, "app.kubernetes.io/name="+protocol.ControllerName, func(p *corev1.Pod) {
		if p.Spec.NodeName != "" && p.DeletionTimestamp == nil && !isTerminated(p) {
			nodes = append(nodes, p.Spec.NodeName)
		}
	})
	switch replicas := len(nodes); {
	case err != nil:
		c.add(about, Unknown, reason(err), "")
	case replicas > 1 && len(slices.Compact(nodes)) == 1:
		c.add(about, Note, fmt.Sprintf("all %d replicas run on node %s", replicas, nodes[0]),
			"if this node fails, new strict pods cannot start for about 5 minutes: "+
				"delete one controller pod once another node can run it")
	}
}
