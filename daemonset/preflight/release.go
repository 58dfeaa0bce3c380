package preflight

import (
	"context"
	"fmt"
	"net/url"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/helmrelease"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

// sourceVersion is the version of the chart at [SourceChart].
const sourceVersion = "0.0.0"

// readRelease finds the Helm release that the user can upgrade with their chart. There is none if another tool manages
// the installation, or if the release is of a parent chart, whose other objects an upgrade would delete.
func (c *cluster) readRelease(ctx context.Context) {
	if c.daemonSet == nil || c.Shell.Chart == "" || c.daemonSet.Labels["helm.toolkit.fluxcd.io/name"] != "" {
		return
	}
	name := c.daemonSet.Annotations["meta.helm.sh/release-name"]
	if name == "" {
		return
	}
	path := "/api/v1/namespaces/" + url.PathEscape(c.agents) + "/secrets"
	// A user who cannot read the release cannot upgrade it either.
	_ = kubeclient.Each(ctx, c.Client, path, helmrelease.Selector+",status=deployed,name="+name, func(s *corev1.Secret) {
		// A packaged chart supplies the image tag, which the source chart lacks.
		if chart := helmrelease.ChartOf(s); chart.IsFingerpost() && (c.Shell.Chart != SourceChart || chart.Version == sourceVersion) {
			c.release = name
		}
	})
}

// upgrade returns the command that changes Helm values and restores deleted objects, or "" if there is no release to
// upgrade.
func (c *cluster) upgrade(values ...template) string {
	if c.release == "" {
		return ""
	}
	return c.Shell.helm(upgradeChart.with(c.release, c.Shell.Chart, c.agents), values)
}

// addWithValues adds a finding that Helm values fix. The instruction is appended to means.
func (c *cluster) addWithValues(about string, state State, found, means string, values ...template) *Finding {
	if c.installed {
		means += ": set " + joinValues(values) + " in the Helm values"
	} else {
		means += ": install with " + joinValues(values)
	}
	f := c.add(about, state, found, means)
	f.Command = c.upgrade(values...)
	return f
}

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
