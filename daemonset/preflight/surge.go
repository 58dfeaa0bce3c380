package preflight

import (
	"context"
	"fmt"
	"net/url"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	resourcehelper "k8s.io/component-helpers/resource"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

// room is an amount of the resources that decide whether an agent fits on a node.
type room struct{ milliCPU, memory, pods int64 }

func roomOf(list corev1.ResourceList) room {
	return room{list.Cpu().MilliValue(), list.Memory().Value(), list.Pods().Value()}
}

func (r room) plus(o room) room {
	return room{r.milliCPU + o.milliCPU, r.memory + o.memory, r.pods + o.pods}
}

func (r room) atLeast(o room) room {
	return room{max(r.milliCPU, o.milliCPU), max(r.memory, o.memory), max(r.pods, o.pods)}
}

// requests returns what the scheduler reserves for a pod.
func requests(spec *corev1.PodSpec) room {
	all := resourcehelper.PodRequests(&corev1.Pod{Spec: *spec}, resourcehelper.PodResourcesOptions{})
	return roomOf(all).plus(room{pods: 1})
}

// checkSurge counts the nodes that have no room for the second agent that the update strategy starts.
func (c *cluster) checkSurge(ctx context.Context) {
	const about = "upgrades"
	if c.daemonSet == nil || c.nodesErr != nil {
		return
	}
	if !surges(c.daemonSet) {
		c.add(about, Good, "agents are replaced in place, which needs no free capacity", "")
		return
	}
	used, hasAgent := map[string]room{}, map[string]bool{}
	err := kubeclient.Each(ctx, c.Client, "/api/v1/pods", "", func(p *corev1.Pod) {
		node := p.Spec.NodeName
		if node == "" || p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed {
			return
		}
		if p.Namespace == c.agents && p.Labels["app.kubernetes.io/name"] == "fingerpost" {
			if hasAgent[node] {
				return // an upgrade is in progress
			}
			hasAgent[node] = true
		}
		used[node] = used[node].plus(requests(&p.Spec))
	})
	if err != nil {
		c.add(about, Unknown, reason(err), "")
		return
	}
	agent := &c.daemonSet.Spec.Template.Spec
	var full []string
	for _, node := range c.nodes.linux {
		allocatable := c.nodes.allocatable[node]
		if hasAgent[node] && allocatable.pods > 0 && allocatable.atLeast(used[node].plus(requests(agent))) != allocatable {
			full = append(full, node)
		}
	}
	if len(full) == 0 {
		c.add(about, Good, "every node has room for the second agent that an upgrade starts", "")
		return
	}
	means := "an upgrade would hang on these nodes"
	if c.preempts(ctx, agent.PriorityClassName) {
		means = "an upgrade would preempt application pods on these nodes, regardless of their PodDisruptionBudgets"
	}
	c.addWithValues(about, Note, fmt.Sprintf("no room for the second agent that an upgrade starts on %s", describeNodes(full)),
		means+", unless agents are replaced in place", valueNoSurge)
}

// surges reports whether an update starts the new pod before it deletes the old pod.
func surges(d *appsv1.DaemonSet) bool {
	update := d.Spec.UpdateStrategy.RollingUpdate
	if d.Spec.UpdateStrategy.Type == appsv1.OnDeleteDaemonSetStrategyType || update == nil || update.MaxSurge == nil {
		return false
	}
	n, _ := intstr.GetScaledValueFromIntOrPercent(update.MaxSurge, 100, true) // the API server has validated it
	return n > 0
}

// preempts reports whether pods of a priority class preempt ordinary pods. It assumes so if the class is unreadable.
func (c *cluster) preempts(ctx context.Context, name string) bool {
	if name == "" {
		return false
	}
	var class schedulingv1.PriorityClass
	if c.Get(ctx, "/apis/scheduling.k8s.io/v1/priorityclasses/"+url.PathEscape(name), &class) != nil {
		return true
	}
	return class.Value > 0 && (class.PreemptionPolicy == nil || *class.PreemptionPolicy != corev1.PreemptNever)
}
