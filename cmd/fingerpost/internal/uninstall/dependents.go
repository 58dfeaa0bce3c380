package uninstall

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/fingerpost/fingerpost/internal/cluster/dependents"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

// searchInterval is the pause between two searches of all pods.
const searchInterval = 10 * time.Second

// WaitForDependents returns once no pod is a client of the agents. Until then, it names the workloads in its output, and
// in an Event about its own pod. It waits because Argo CD replaces a failed hook at once, and shows neither its log nor
// its message.
func WaitForDependents(ctx context.Context, api *kubeclient.Client, agents, ownPod string, out io.Writer) error {
	var reported string
	return wait.PollUntilContextCancel(ctx, searchInterval, true, func(ctx context.Context) (bool, error) {
		names, err := findDependents(ctx, api, agents)
		if err != nil || len(names) == 0 {
			return true, err
		}
		message := fmt.Sprintf("Nothing was removed: pods of %s depend on the agents. Remove their fingerpost.dev labels "+
			"and restart them, or set the value hooks.uninstallCheck to false.", format.Abbreviate(names))
		if message == reported {
			return false, nil
		}
		reported = message
		fmt.Fprintln(out, message)
		if err := writeBlockedEvent(ctx, api, agents, ownPod, message); err != nil {
			fmt.Fprintln(out, "failed to write an Event:", err)
		}
		return false, nil
	})
}

func writeBlockedEvent(ctx context.Context, api *kubeclient.Client, namespace, podName, message string) error {
	path := "/api/v1/namespaces/" + url.PathEscape(namespace)
	var pod metav1.PartialObjectMetadata
	if err := api.Get(ctx, path+"/pods/"+url.PathEscape(podName), &pod); err != nil {
		return err
	}
	now := metav1.Now()
	return api.Send(ctx, http.MethodPost, path+"/events", nil, &corev1.Event{
		TypeMeta:       metav1.TypeMeta{APIVersion: "v1", Kind: "Event"},
		ObjectMeta:     metav1.ObjectMeta{GenerateName: podName + "."},
		InvolvedObject: corev1.ObjectReference{APIVersion: "v1", Kind: "Pod", Namespace: namespace, Name: podName, UID: pod.UID},
		Type:           corev1.EventTypeWarning,
		Reason:         "UninstallBlocked",
		Message:        message,
		FirstTimestamp: now,
		LastTimestamp:  now,
		Count:          1,
		Source:         corev1.EventSource{Component: "fingerpost"},
	}, nil)
}

// findDependents returns the sorted names of the workloads whose pods are clients of the agents in a namespace. It needs
// only the permission to list pods.
func findDependents(ctx context.Context, api *kubeclient.Client, agents string) ([]string, error) {
	names := map[string]bool{}
	err := kubeclient.Each(ctx, api, "/api/v1/pods", "", func(p *corev1.Pod) {
		if dependents.Is(p, agents) {
			names[dependents.WorkloadName(p)] = true
		}
	})
	if err != nil {
		return nil, fmt.Errorf("failed to list pods: %w", err)
	}
	return slices.Sorted(maps.Keys(names)), nil
}
