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
	"k8s.io/apimachinery/pkg/util/version"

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
			v := versionOf(d)
			text := strings.TrimSpace(p.name+" "+v) + " (DaemonSet " + d.Namespace + "/" + d.Name + ")"
			state, means := Good, ""
			if p.name == cilium {
				c.hasCilium = true
				state, means = c.checkCilium(ctx, d.Namespace, v)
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

// checkCilium reports known issues with a Cilium version and its configuration.
func (c *cluster) checkCilium(ctx context.Context, namespace, tag string) (State, string) {
	var means []string
	if failsAtForeignLinks(tag) && isFirstRelease(c.daemonSet) {
		means = append(means, "this version fails to restart on nodes with a BPF link on the root cgroup (fixed in 1.18.14 and 1.19.8): the installed Fingerpost v0.1.0 creates such links; upgrade it, which removes them")
	}
	var config corev1.ConfigMap
	if c.nodes.withKernel(cgroupKernel.major, cgroupKernel.minor) < len(c.nodes.linux) &&
		c.Get(ctx, "/api/v1/namespaces/"+url.PathEscape(namespace)+"/configmaps/cilium-config", &config) == nil &&
		config.Data["enable-endpoint-routes"] != "true" {
		means = append(means, "on kernels older than 5.15, pods are not identified without endpoint routes, so their connections are not redirected: set endpointRoutes.enabled=true in Cilium's Helm values")
	}
	if len(means) == 0 {
		return Good, ""
	}
	return Note, strings.Join(means, "; ")
}

// isFirstRelease reports whether the agents' DaemonSet, which may be nil, is from v0.1.0. Image tags are chosen by the
// user, but all later manifests have a part-of label and pass the memory limit to the agent.
func isFirstRelease(d *appsv1.DaemonSet) bool {
	if d == nil || d.Labels["app.kubernetes.io/part-of"] != "" {
		return false
	}
	return !slices.ContainsFunc(d.Spec.Template.Spec.Containers, func(c corev1.Container) bool {
		return slices.ContainsFunc(c.Env, func(v corev1.EnvVar) bool { return v.Name == "MEMORY_LIMIT" })
	})
}

// failsAtForeignLinks reports whether this Cilium version fails to start when it cannot detach every program from the
// root cgroup (cilium/cilium#43877).
func failsAtForeignLinks(tag string) bool {
	v, err := version.ParseGeneric(tag)
	if err != nil {
		return false
	}
	return v.LessThan(version.MajorMinor(1, 19)) && v.LessThan(version.MustParseGeneric("1.18.14")) ||
		v.AtLeast(version.MajorMinor(1, 19)) && v.LessThan(version.MustParseGeneric("1.19.8"))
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
