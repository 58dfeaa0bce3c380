package preflight

import (
	"context"
	"fmt"
	"net/url"
	"strconv"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/helmrelease"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

// checkReleaseState reports a Helm release that cannot be upgraded, because an uninstall failed or was interrupted.
func (c *cluster) checkReleaseState(ctx context.Context) {
	if c.daemonSet == nil {
		return
	}
	name := c.daemonSet.Annotations["meta.helm.sh/release-name"]
	if name == "" {
		return
	}
	last, status, isDeployed := 0, "", false
	path := "/api/v1/namespaces/" + url.PathEscape(c.agents) + "/secrets"
	err := kubeclient.Each(ctx, c.Client, path, helmrelease.Selector+",name="+name, func(s *metav1.PartialObjectMetadata) {
		isDeployed = isDeployed || s.Labels["status"] == "deployed"
		if revision, _ := strconv.Atoi(s.Labels["version"]); revision > last {
			last, status = revision, s.Labels["status"]
		}
	})
	// A user who cannot read the release cannot upgrade it either.
	if err != nil || isDeployed || status != "uninstalling" {
		return
	}
	c.add("Helm release", Note, fmt.Sprintf("revision %d of %s is in the state uninstalling", last, name),
		`upgrades fail with "has no deployed releases": roll back to that revision, which restarts no pod`,
	).Command = c.Shell.command(rollBackChart.with(name, strconv.Itoa(last), c.agents))
}
