package upgradecheck

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestOnlyARejectedProbeIsExcused(t *testing.T) {
	in := func(phase corev1.PodPhase, state corev1.ContainerState) corev1.PodStatus {
		return corev1.PodStatus{Phase: phase, ContainerStatuses: []corev1.ContainerStatus{{State: state}}}
	}
	waiting := func(reason string) corev1.PodStatus {
		return in(corev1.PodPending, corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason}})
	}
	crashed := corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 255}}
	for want, statuses := range map[outcome][]corev1.PodStatus{
		pending: {{}, waiting("ContainerCreating")},
		passed:  {{Phase: corev1.PodSucceeded}},
		skipped: {{Phase: corev1.PodFailed, Reason: "OutOfpods"}, {Phase: corev1.PodFailed, Reason: "Evicted"}},
		failed: {
			waiting("ImagePullBackOff"), waiting("ErrImageNeverPull"), in(corev1.PodFailed, crashed),
			{Phase: corev1.PodFailed, Reason: "DeadlineExceeded"},
		},
	} {
		for _, status := range statuses {
			if got := resultOf(&status); got.outcome != want {
				t.Errorf("%v: got %v, want outcome %d", &status, got, want)
			}
		}
	}
}
