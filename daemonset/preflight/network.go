package preflight

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

const (
	cilium = "Cilium"
	calico = "Calico"
)

// plugins lists the known CNI plugins, each identified by its DaemonSet name, by the name or type in its /etc/cni/net.d
// file, and by the prefix of its host network interfaces.
var plugins = []struct{ name, daemonSet, config, link string }{
	{cilium, "cilium", "cilium-cni", "cilium_host"},
	{cilium, "anetd", "cilium-cni", "cilium_host"}, // GKE Dataplane V2
	{calico, "calico-node", "calico", "cali"},
	{"Canal", "canal", "calico", "cali"},
	{"flannel", "kube-flannel-ds", "flannel", "flannel"},
	{"kindnet", "kindnet", "kindnet", ""},
	{"Antrea", "antrea-agent", "antrea", "antrea-gw"},
	{"kube-router", "kube-router", "", "kube-bridge"},
	{"OVN-Kubernetes", "ovnkube-node", "ovn-k8s-cni-overlay", "ovn-k8s-mp"},
	{"Amazon VPC CNI", "aws-node", "aws-cni", ""},
	{"Weave Net", "weave-net", "weave-net", "weave"},
}

// checkPlugins reports the network plugins of the cluster with their versions.
func (c *cluster) checkPlugins(ctx context.Context) {
	const about = "network plugin"
	found := false
	err := kubeclient.Each(ctx, c.Client, "/apis/apps/v1/daemonsets", "", func(d *appsv1.DaemonSet) {
		for _, p := range plugins {
			if d.Name != p.daemonSet {
				continue
			}
			found = true
			text := strings.TrimSpace(p.name+" "+versionOf(d)) + " (DaemonSet " + d.Namespace + "/" + d.Name + ")"
			state, means := Good, ""
			if p.name == cilium {
				c.hasCilium = true
				state, means = c.checkCilium(ctx, d.Namespace)
			}
			c.add(about, state, text, means)
		}
	})
	switch {
	case err != nil:
		c.add(about, Unknown, reason(err), "")
	case !found:
		c.add(about, Good, "no known plugin found", "")
	}
}

// versionOf returns the image tag of the DaemonSet's first container.
func versionOf(d *appsv1.DaemonSet) string {
	containers := d.Spec.Template.Spec.Containers
	if len(containers) == 0 {
		return ""
	}
	image, _, _ := strings.Cut(containers[0].Image, "@")
	_, tag, _ := strings.Cut(image[strings.LastIndexByte(image, '/')+1:], ":")
	return tag
}

// checkCilium reports a known issue with Cilium's configuration.
func (c *cluster) checkCilium(ctx context.Context, namespace string) (State, string) {
	if c.nodes.withKernel(cgroupKernel.major, cgroupKernel.minor) == len(c.nodes.linux) {
		return Good, ""
	}
	var config corev1.ConfigMap
	err := c.Get(ctx, "/api/v1/namespaces/"+url.PathEscape(namespace)+"/configmaps/cilium-config", &config)
	if err != nil || config.Data["enable-endpoint-routes"] == "true" {
		return Good, ""
	}
	return Note, "on kernels older than 5.15, pods are not identified without endpoint routes, " +
		"so their connections are not redirected: set endpointRoutes.enabled=true in Cilium's Helm values"
}

// checkPlugin reports the CNI plugin of the local machine.
func (r *Report) checkPlugin(root string) {
	const about = "node: network plugin"
	name, source := configuredPlugin(filepath.Join(root, "etc/cni/net.d"))
	if name == "" {
		name, source = linkedPlugin()
	}
	switch name {
	case "":
		r.add(about, Good, "no known plugin visible", "")
	case cilium:
		r.add(about, Note, name+" ("+source+")", "with cluster access, this command also checks the Cilium version and, before Linux 5.15, its endpoint routes")
	default:
		r.add(about, Good, name+" ("+source+")", "")
	}
}

// configuredPlugin returns the plugin in the first CNI configuration file, which is the file that the container runtime
// uses.
func configuredPlugin(dir string) (name, source string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if !slices.Contains([]string{".conf", ".conflist", ".json"}, filepath.Ext(e.Name())) {
			continue
		}
		path := filepath.Join(dir, e.Name())
		text, err := os.ReadFile(path)
		if err != nil {
			return "", ""
		}
		var file struct {
			Name, Type string
			Plugins    []struct{ Type string }
		}
		if json.Unmarshal(text, &file) != nil {
			return "", ""
		}
		words := []string{file.Name, file.Type}
		for _, p := range file.Plugins {
			words = append(words, p.Type)
		}
		for _, p := range plugins {
			if p.config != "" && slices.Contains(words, p.config) {
				return p.name, path
			}
		}
		return fmt.Sprintf("%q", file.Name), path
	}
	return "", ""
}

// linkedPlugin detects the plugin from the interface names in this process's network namespace.
func linkedPlugin() (name, source string) {
	links, _ := net.Interfaces()
	for _, p := range plugins {
		for _, l := range links {
			if p.link != "" && strings.HasPrefix(l.Name, p.link) {
				return p.name, "link " + l.Name
			}
		}
	}
	return "", ""
}
