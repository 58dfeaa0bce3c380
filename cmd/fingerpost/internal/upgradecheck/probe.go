package upgradecheck

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// probeLabel is set on probes to the UID of the hook's pod.
const probeLabel = "app.kubernetes.io/created-by"

// newProbe returns a pod that prints the version of a container's image on a node. It has no API credentials.
func newProbe(hook *corev1.Pod, container corev1.Container, node string) *corev1.Pod {
	labels := map[string]string{}
	maps.Copy(labels, hook.Labels)
	for _, ofJob := range []string{batchv1.ControllerUidLabel, batchv1.JobNameLabel, "controller-uid", "job-name"} {
		delete(labels, ofJob)
	}
	labels[probeLabel] = string(hook.UID)
	container.Args, container.Env, container.VolumeMounts = []string{"version"}, nil, nil
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			GenerateName:    podName + "-",
			Labels:          labels,
			OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Pod", Name: hook.Name, UID: hook.UID}},
		},
		Spec: corev1.PodSpec{
			NodeName:                      node,
			Tolerations:                   []corev1.Toleration{{Operator: corev1.TolerationOpExists}},
			Containers:                    []corev1.Container{container},
			RestartPolicy:                 corev1.RestartPolicyNever,
			AutomountServiceAccountToken:  new(false),
			EnableServiceLinks:            new(false),
			TerminationGracePeriodSeconds: new(int64(0)),
			ActiveDeadlineSeconds:         hook.Spec.ActiveDeadlineSeconds,
			HostNetwork:                   hook.Spec.HostNetwork,
			ImagePullSecrets:              hook.Spec.ImagePullSecrets,
			SecurityContext:               hook.Spec.SecurityContext,
		},
	}
}

// outcome is the state of the check on one node.
type outcome int

const (
	pending outcome = iota
	passed
	skipped // the node cannot run a probe
	failed
)

// result is an outcome with its reason.
type result struct {
	outcome outcome
	reason  string
}

// resultOf interprets the status of a probe.
func resultOf(s *corev1.PodStatus) result {
	switch {
	case s.Phase == corev1.PodSucceeded:
		return result{outcome: passed}
	case s.Phase == corev1.PodFailed && s.Reason == "DeadlineExceeded":
		return result{failed, s.Message}
	case s.Phase == corev1.PodFailed && s.Reason != "": // the kubelet rejected or evicted the pod
		return result{skipped, s.Reason + ": " + s.Message}
	}
	for _, c := range s.ContainerStatuses {
		if w := c.State.Waiting; w != nil && slices.Contains(stuckReasons, w.Reason) {
			return result{failed, w.Reason + ": " + w.Message}
		}
		if t := c.State.Terminated; t != nil && t.ExitCode != 0 { // for example, an image for another architecture
			return result{failed, fmt.Sprintf("exit code %d: %s", t.ExitCode, strings.TrimSpace(t.Message))}
		}
	}
	return result{}
}
