package uninstall

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/cluster/podstatus"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
)

const (
	// stateName is the name of the ConfigMap that stores the cleanup pod's spec.
	stateName = "fingerpost-uninstall"
	stateKey  = "pod"
)

func (u *uninstaller) statePath() string {
	return configMapKind.path("v1", u.Namespace) + "/" + stateName
}

// findPod determines the cleanup pod's spec. In order of preference, it uses the agents' DaemonSet, the spec saved by
// an earlier run, Options.Image, or the controller's image.
func (u *uninstaller) findPod(ctx context.Context, installed []object) error {
	if u.SkipNodes {
		return nil
	}
	if i := slices.IndexFunc(installed, func(o object) bool { return o.kind.Kind == daemonSetKind.Kind }); i >= 0 {
		if found := installed[i].Metadata.Namespace; found != u.Namespace {
			return fmt.Errorf("nothing was changed: the agents are in namespace %s; use --agents-namespace %s",
				found, found)
		}
		var set workload
		if err := u.api.Get(ctx, installed[i].path(), &set); err != nil {
			return err
		}
		agent := &set.Spec.Template.Spec
		u.pod = cleanupPod(agent, u.Image)
		// Excluded nodes may be unable to run the image, or must not run privileged pods. Tolerations are not copied,
		// because a node can get a taint after its agent has started.
		u.pod.NodeSelector = agent.NodeSelector
		if agent.Affinity != nil {
			u.pod.Affinity = &corev1.Affinity{NodeAffinity: agent.Affinity.NodeAffinity}
		}
		if u.Image != "" {
			return nil
		}
		return u.preferRunningImage(ctx)
	}
	var state corev1.ConfigMap
	err := u.api.Get(ctx, u.statePath(), &state)
	if err == nil {
		u.pod = &corev1.PodSpec{}
		if err := json.Unmarshal([]byte(state.Data[stateKey]), u.pod); err != nil || len(u.pod.Containers) != 1 {
			return fmt.Errorf("ConfigMap %s/%s has no valid pod spec; delete it and set --cleanup-image",
				u.Namespace, stateName)
		}
		u.pod.Containers[0].Image = cmp.Or(u.Image, u.pod.Containers[0].Image)
		return nil
	}
	if kubeclient.Code(err) != http.StatusNotFound {
		return err
	}
	if u.Image != "" {
		u.pod = cleanupPod(&corev1.PodSpec{}, u.Image)
		return nil
	}
	others := false
	for _, o := range installed {
		if o.kind.Kind == deploymentKind.Kind {
			var controller workload
			if err := u.api.Get(ctx, o.path(), &controller); err != nil {
				return err
			}
			u.pod = cleanupPod(&controller.Spec.Template.Spec, "")
			return nil
		}
		others = others || o.kind.Kind != namespaceKind.Kind
	}
	if others {
		return fmt.Errorf("nothing was changed: cannot determine the cleanup image because the agents' DaemonSet was " +
			"deleted; " +
			"set --cleanup-image to the installed image (fingerpost:kind for the kind overlay), or use --skip-nodes")
	}
	return nil
}

// preferRunningImage gives the cleanup pod the image of a ready agent, unless a ready agent already has the pod's image.
// After a failed upgrade, the DaemonSet can name an image that does not exist.
func (u *uninstaller) preferRunningImage(ctx context.Context) error {
	pods, err := u.findAgentPods(ctx)
	if err != nil {
		return err
	}
	var running []string
	for _, p := range pods {
		if podstatus.IsReady(&p) {
			running = append(running, agentContainer(&p.Spec).Image)
		}
	}
	cleanup := &u.pod.Containers[0]
	if len(running) > 0 && !slices.Contains(running, cleanup.Image) {
		cleanup.Image = running[0]
	}
	return nil
}

// savePod stores the cleanup pod's spec in a ConfigMap, so that a later run works without the agents' DaemonSet.
func (u *uninstaller) savePod(ctx context.Context) error {
	text, err := json.Marshal(u.pod)
	if err != nil {
		return err
	}
	err = u.api.Apply(ctx, u.statePath(), "fingerpost-uninstall", &corev1.ConfigMap{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "ConfigMap"},
		ObjectMeta: metav1.ObjectMeta{Name: stateName, Namespace: u.Namespace, Labels: map[string]string{protocol.PartOfLabel: protocol.PartOf}},
		Data:       map[string]string{stateKey: string(text)},
	})
	if code := kubeclient.Code(err); code == http.StatusForbidden || code == http.StatusNotFound {
		return nil // the namespace is terminating or deleted
	}
	return err
}

// removeAgents deletes the agents and waits for their pods to terminate.
func (u *uninstaller) removeAgents(ctx context.Context) error {
	// Delete the APIService before the controller that serves it, because an unavailable APIService blocks the deletion
	// of every namespace.
	for _, k := range []kind{apiServiceKind, testKind} {
		if err := u.removeKinds(ctx, []kind{k}); err != nil {
			return err
		}
	}
	if u.pod != nil && !u.DryRun {
		if err := u.savePod(ctx); err != nil {
			return err
		}
	}
	sets, err := u.find(ctx, &daemonSetKind)
	if err != nil {
		return err
	}
	for _, set := range sets {
		if err := u.delete(ctx, &set); err != nil {
			return err
		}
	}
	if u.DryRun {
		return nil
	}
	var left []corev1.Pod
	gone, err := u.wait(ctx, func() (bool, error) {
		left, err = u.findAgentPods(ctx)
		return len(left) == 0, err
	})
	if err != nil || gone {
		return err
	}
	// An unreachable node never confirms that its pods have terminated, so force-delete them. The kubelet stops them
	// when the node returns.
	for _, p := range left {
		u.print("  the agent on node %s did not terminate within %v; force-deleting its pod",
			p.Spec.NodeName, u.Timeout)
		if err := u.deletePod(ctx, &p); err != nil {
			return err
		}
	}
	return nil
}

// findAgentPods returns the pods of the agents' DaemonSet, even after the DaemonSet is deleted.
func (u *uninstaller) findAgentPods(ctx context.Context) (pods []corev1.Pod, err error) {
	err = u.api.EachAgentPod(ctx, u.Namespace, func(p *corev1.Pod) {
		if owner := metav1.GetControllerOf(p); owner != nil && owner.Kind == daemonSetKind.Kind {
			pods = append(pods, *p)
		}
	})
	return pods, err
}

// deletePod deletes a pod without waiting for its kubelet.
func (u *uninstaller) deletePod(ctx context.Context, p *corev1.Pod) error {
	err := u.api.Send(ctx, http.MethodDelete, podKind.path("v1", p.Namespace)+"/"+p.Name, url.Values{"gracePeriodSeconds": {"0"}}, nil, nil)
	if kubeclient.Code(err) == http.StatusNotFound {
		return nil
	}
	return err
}
