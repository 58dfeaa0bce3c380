package preflight

import (
	"context"
	"net/url"

	corev1 "k8s.io/api/core/v1"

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
