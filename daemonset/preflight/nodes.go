package preflight

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/version"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/cluster/podstatus"
	"github.com/fingerpost/fingerpost/internal/cluster/startuptaint"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

// nodes summarizes the cluster's nodes.
type nodes struct {
	linux     []string // nodes that run an agent
	windows   []string
	virtual   []string       // virtual-kubelet and Fargate nodes, which run no agent
	kernels   map[string]int // node count by Linux release
	platforms map[int]int    // node count by index in platforms
	autopilot bool
	tainted   []string // nodes with a startup taint
	excluded  []string // nodes in linux on which the DaemonSet schedules no agent; set by checkNodes

	skipRestarts  []string        // see [skipsRestarts]
	architectures map[string]int  // count of the nodes in linux by CPU architecture
	allocatable   map[string]room // by node name
}

func (n *nodes) count() int { return len(n.linux) + len(n.windows) + len(n.virtual) }

// withKernel returns the number of nodes that run at least Linux major.minor.
func (n *nodes) withKernel(major, minor int) int {
	count := 0
	for release, nodes := range n.kernels {
		if has, known := isAtLeast(release, major, minor); has && known {
			count += nodes
		}
	}
	return count
}

// readNodes loads the nodes and the agent DaemonSet.
func (c *cluster) readNodes(ctx context.Context) {
	c.nodes = nodes{kernels: map[string]int{}, platforms: map[int]int{}, architectures: map[string]int{}, allocatable: map[string]room{}}
	c.nodesErr = kubeclient.Each(ctx, c.Client, "/api/v1/nodes", "", func(n *corev1.Node) {
		if p := platformOf(n); p >= 0 {
			c.nodes.platforms[p]++
		}
		c.nodes.autopilot = c.nodes.autopilot || strings.HasPrefix(n.Name, autopilotPrefix)
		switch {
		case n.Status.NodeInfo.OperatingSystem == "windows" || n.Labels[corev1.LabelOSStable] == "windows":
			c.nodes.windows = append(c.nodes.windows, n.Name)
		case n.Labels["type"] == "virtual-kubelet" || n.Labels["eks.amazonaws.com/compute-type"] == "fargate":
			c.nodes.virtual = append(c.nodes.virtual, n.Name)
		default:
			c.nodes.linux = append(c.nodes.linux, n.Name)
			c.nodes.kernels[n.Status.NodeInfo.KernelVersion]++
			c.nodes.allocatable[n.Name] = roomOf(n.Status.Allocatable)
			if skipsRestarts(n.Status.NodeInfo.KubeletVersion) {
				c.nodes.skipRestarts = append(c.nodes.skipRestarts, n.Name)
			}
			if architecture := cmp.Or(n.Status.NodeInfo.Architecture, n.Labels[corev1.LabelArchStable]); architecture != "" {
				c.nodes.architectures[architecture]++
			}
			if slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return slices.Contains(startuptaint.Keys, t.Key) }) {
				c.nodes.tainted = append(c.nodes.tainted, n.Name)
			}
		}
	})
	var set appsv1.DaemonSet
	switch err := c.Get(ctx, "/apis/apps/v1/namespaces/"+url.PathEscape(c.agents)+"/daemonsets/fingerpost", &set); {
	case err == nil:
		c.installed, c.daemonSet = true, &set
	case kubeclient.Code(err) != http.StatusNotFound:
		c.installed, c.daemonSetErr = true, err // unreadable, so it may exist
	}
}

// withoutAgent is the effect of a missing agent.
const withoutAgent = "on these nodes, new pods with mTLS cannot start, " +
	"other new sidecars start after a minute and do not load-balance"

// checkNodes checks that every node has a ready agent and that all agents run the same version.
func (c *cluster) checkNodes(ctx context.Context) {
	if c.daemonSetErr != nil {
		c.add("agents", Unknown, reason(c.daemonSetErr), "")
		return
	}
	ready, images := map[string]bool{}, map[string][]string{} // ready has every node with an agent pod
	err := c.EachAgentPod(ctx, c.agents, func(p *corev1.Pod) {
		ready[p.Spec.NodeName] = ready[p.Spec.NodeName] || podstatus.IsReady(p)
		if image := agentImage(p.Spec.Containers); image != "" && !isTerminated(p) {
			images[image] = append(images[image], p.Spec.NodeName)
		}
	})
	if err != nil {
		c.add("agents", Unknown, reason(err), "")
		return
	}
	scheduled := len(ready)
	maps.DeleteFunc(ready, func(_ string, isReady bool) bool { return !isReady })
	without := slices.DeleteFunc(slices.Clone(c.nodes.linux), func(name string) bool { return ready[name] })
	switch nodes := len(c.nodes.linux); {
	case c.nodesErr != nil:
		c.add("nodes", Unknown, reason(c.nodesErr), "agents have no RBAC permission to read nodes: run this command with your own kubeconfig")
		if c.installed {
			c.add("agents", Good, fmt.Sprintf("%d ready", len(ready)), "")
		}
		return
	case len(ready) == 0 && !c.installed:
		c.add("agents", Note, fmt.Sprintf("not installed; %d nodes", nodes),
			"injected pods will wait until the DaemonSet "+c.agents+"/fingerpost is running")
	case len(without) > 0 && c.daemonSet != nil && scheduled > 0 && len(ready) == scheduled && int(c.daemonSet.Status.DesiredNumberScheduled) == scheduled:
		c.nodes.excluded = without
		c.add("agents", Note, "the agents' node selector, affinity or tolerations exclude "+describeNodes(without),
			withoutAgent+": schedule them elsewhere")
	case len(without) > 0:
		c.add("agents", Missing, fmt.Sprintf("%d of %d nodes have no ready agent: %s", len(without), nodes, abbreviate(without)),
			withoutAgent+", and running sidecars get no updates").Inspect = c.inspectAgents(describeAgents)
	default:
		c.add("agents", Good, fmt.Sprintf("all %d nodes have a ready agent", nodes), "")
	}
	c.checkVersions(images)
	c.checkArchitectures()
	if len(c.nodes.windows) > 0 {
		c.inform("Windows nodes", abbreviate(c.nodes.windows), "agents do not run on Windows, and Windows pods are not injected")
	}
	if len(c.nodes.virtual) > 0 {
		c.inform("virtual nodes", abbreviate(c.nodes.virtual), "Fargate and virtual-kubelet do not run DaemonSets, so these nodes have no agent: do not enable injection for their pods")
	}
	for _, release := range slices.Sorted(maps.Keys(c.nodes.kernels)) {
		c.checkKernel(fmt.Sprintf("kernel of %d nodes", c.nodes.kernels[release]), release)
	}
}

// inspectAgents returns a command for the agents' DaemonSet, or "" if there is no DaemonSet.
func (c *cluster) inspectAgents(t template) string {
	if c.daemonSet == nil {
		return ""
	}
	return c.Shell.command(t.with(c.agents))
}

// checkArchitectures lists the CPU architectures that the image must support.
func (c *cluster) checkArchitectures() {
	const about = "architectures"
	var all, unsupported []string
	for _, name := range slices.Sorted(maps.Keys(c.nodes.architectures)) {
		all = append(all, name+" ("+format.Plural(c.nodes.architectures[name], "node")+")")
		if name != "amd64" && name != "arm64" {
			unsupported = append(unsupported, name)
		}
	}
	switch found := strings.Join(all, ", "); {
	case len(unsupported) > 0:
		c.add(about, Note, found, "there is no image for "+strings.Join(unsupported, " or ")+
			": exclude these nodes with agent.nodeSelector, and do not enable injection for their pods")
	case len(all) > 1:
		c.inform(about, found, "agents crash on nodes whose architecture the image lacks: push the multi-arch image with all its platforms")
	case len(all) == 1:
		c.add(about, Good, found, "")
	}
}

// agentContainer returns the agent's container, which is empty if the pod has none.
func agentContainer(spec *corev1.PodSpec) *corev1.Container {
	if i := slices.IndexFunc(spec.Containers, func(c corev1.Container) bool { return c.Name == "agent" }); i >= 0 {
		return &spec.Containers[i]
	}
	return &corev1.Container{}
}

// variable returns the value of a container's environment variable, or "".
func variable(c *corev1.Container, name string) (value string) {
	for _, v := range c.Env {
		if v.Name == name {
			value = v.Value
		}
	}
	return value
}

// agentImage returns the image of the agent or controller container.
func agentImage(containers []corev1.Container) string {
	for _, c := range containers {
		if c.Name == "agent" || c.Name == "controller" {
			return c.Image
		}
	}
	return ""
}

// checkVersions checks that the agents and the controller use the same image.
func (c *cluster) checkVersions(images map[string][]string) {
	const about = "versions"
	if c.controller != nil {
		if image := agentImage(c.controller.Spec.Template.Spec.Containers); image != "" {
			images[image] = append(images[image], "the controller")
		}
	}
	if len(images) == 0 {
		return
	}
	var all []string
	for _, image := range slices.Sorted(maps.Keys(images)) {
		slices.Sort(images[image])
		all = append(all, image+" ("+abbreviate(images[image])+")")
	}
	if len(all) == 1 {
		c.add(about, Good, slices.Collect(maps.Keys(images))[0], "")
		return
	}
	c.add(about, Note, strings.Join(all, "; "),
		"adjacent minor versions are compatible; unless an upgrade is in progress, check for a stalled rollout").Inspect = c.inspectAgents(showRollout)
}

// skipsRestarts reports whether a kubelet of this version, after its own restart, no longer restarts the containers of
// pods whose native sidecar has a startup probe (kubernetes/kubernetes#137146).
func skipsRestarts(kubeletVersion string) bool {
	v, err := version.ParseGeneric(kubeletVersion)
	return err == nil && v.Major() == 1 && v.Minor() == 35 && v.Patch() < 4
}

func (c *cluster) checkKubelets() {
	if len(c.nodes.skipRestarts) > 0 {
		c.add("kubelet", Note, "version 1.35.0 to 1.35.3 on "+describeNodes(c.nodes.skipRestarts),
			"after a kubelet restart, crashed containers of pods with a sidecar may not restart: "+
				"upgrade these nodes to 1.35.4 or later")
	}
}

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
