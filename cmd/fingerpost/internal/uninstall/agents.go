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

	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
)

const (
	// stateName is the name of the ConfigMap that has the pod for the cleaning of nodes.
	stateName = "fingerpost-uninstall"
	stateKey  = "pod"
)

func (u *uninstaller) statePath() string {
	return configMapKind.path("v1", u.Namespace) + "/" + stateName
}

// findPod finds out how to clean a node: as the agents' DaemonSet runs its pods, else as an earlier run has noted
// it, else with the image of Options or of the controller.
func (u *uninstaller) findPod(ctx context.Context, installed []object) error {
	if u.SkipNodes {
		return nil
	}
	if i := slices.IndexFunc(installed, func(o object) bool { return o.kind.Kind == daemonSetKind.Kind }); i >= 0 {
		if found := installed[i].Metadata.Namespace; found != u.Namespace {
			return fmt.Errorf("nothing was changed: the agents are in namespace %s, so say --namespace %s", found, found)
		}
		var set workload
		if err := u.api.Get(ctx, installed[i].path(), &set); err != nil {
			return err
		}
		u.pod = cleaningPod(&set.Spec.Template.Spec, u.Image)
		return nil
	}
	var state corev1.ConfigMap
	err := u.api.Get(ctx, u.statePath(), &state)
	if err == nil {
		u.pod = &corev1.PodSpec{}
		if err := json.Unmarshal([]byte(state.Data[stateKey]), u.pod); err != nil || len(u.pod.Containers) != 1 {
			return fmt.Errorf("ConfigMap %s/%s has no pod: delete it, and say --image", u.Namespace, stateName)
		}
		u.pod.Containers[0].Image = cmp.Or(u.Image, u.pod.Containers[0].Image)
		return nil
	}
	if kubeclient.Code(err) != http.StatusNotFound {
		return err
	}
	if u.Image != "" {
		u.pod = cleaningPod(&corev1.PodSpec{}, u.Image)
		return nil
	}
	others := false
	for _, o := range installed {
		if o.kind.Kind == deploymentKind.Kind {
			var controller workload
			if err := u.api.Get(ctx, o.path(), &controller); err != nil {
				return err
			}
			u.pod = cleaningPod(&controller.Spec.Template.Spec, "")
			return nil
		}
		others = others || o.kind.Kind != namespaceKind.Kind
	}
	if others {
		return fmt.Errorf("nothing was changed: the agents' DaemonSet is gone, and with it the name of the image that cleans nodes. " +
			"Say --image with the image of the installation (fingerpost:kind for the overlay kind), or --skip-nodes to leave the nodes as they are")
	}
	return nil
}

// keepPod writes how to clean a node into a ConfigMap, for a later run without the agents' DaemonSet.
func (u *uninstaller) keepPod(ctx context.Context) error {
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
		return nil // the namespace is being deleted, or gone
	}
	return err
}

// removeAgents deletes the agents, and waits for the end of their pods.
func (u *uninstaller) removeAgents(ctx context.Context) error {
	// Before the controller, which answers for it: an APIService without an answer keeps the API server from
	// deleting any namespace.
	for _, k := range []kind{apiServiceKind, testKind} {
		if err := u.removeKinds(ctx, []kind{k}); err != nil {
			return err
		}
	}
	if u.pod != nil && !u.DryRun {
		if err := u.keepPod(ctx); err != nil {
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
	// The kubelet of a node that is off does not confirm the end of its pods. It ends them when it is back, also
	// if the API server has forgotten them.
	for _, p := range left {
		u.print("  the agent on node %s did not end within %v, and is given up", p.Spec.NodeName, u.Timeout)
		if err := u.deletePod(ctx, &p); err != nil {
			return err
		}
	}
	return nil
}

// findAgentPods returns the pods of the agents' DaemonSet, also after that is gone.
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
