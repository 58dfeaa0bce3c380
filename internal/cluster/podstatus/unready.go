// Package podstatus interprets pod status: why a pod is not ready, and when its state last changed.
package podstatus

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/text/shell"
)

// IsReady reports whether the pod's Ready condition is true.
func IsReady(pod *corev1.Pod) bool {
	c := condition(pod, corev1.PodReady)
	return c != nil && c.Status == corev1.ConditionTrue
}

// IsTerminated reports whether a pod has finished, was evicted, or is being deleted. Such a pod never starts again.
func IsTerminated(pod *corev1.Pod) bool {
	return pod.DeletionTimestamp != nil || pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
}

// UnreadyReason explains why a pod is not ready. It is empty if the status has no explanation.
type UnreadyReason struct {
	Reason string // such as "container server is in CrashLoopBackOff"
	Advice string // a command that shows details
}

// ExplainUnready returns the most likely root cause. It checks scheduling first, then init containers, then containers.
func ExplainUnready(pod *corev1.Pod) UnreadyReason {
	describe := shell.Command("kubectl -n %s describe pod %s", pod.Namespace, pod.Name)
	if c := condition(pod, corev1.PodScheduled); c != nil && c.Status == corev1.ConditionFalse {
		return UnreadyReason{"the pod is not scheduled: " + cmp.Or(c.Message, c.Reason), describe}
	}
	for i := range pod.Status.InitContainerStatuses {
		s := &pod.Status.InitContainerStatuses[i]
		if s.State.Terminated != nil && s.State.Terminated.ExitCode == 0 || s.State.Running != nil && s.Ready {
			continue
		}
		if s.State.Running != nil {
			return UnreadyReason{fmt.Sprintf("init container %s has not completed", s.Name), logsCommand(pod, s)}
		}
		if u := explainStopped(pod, s, "init container"); u.Reason != "" {
			return u
		}
	}
	for i := range pod.Status.ContainerStatuses {
		if u := explainStopped(pod, &pod.Status.ContainerStatuses[i], "container"); u.Reason != "" {
			return u
		}
	}
	for i := range pod.Status.ContainerStatuses {
		s := &pod.Status.ContainerStatuses[i]
		if s.Ready || s.State.Running == nil {
			continue
		}
		spec := containerOf(pod, s.Name)
		switch {
		case s.Started != nil && !*s.Started && spec.StartupProbe != nil:
			return UnreadyReason{fmt.Sprintf("the startup probe of container %s (%s) has not succeeded yet", s.Name, describeProbe(spec.StartupProbe)), describe}
		case spec.ReadinessProbe != nil:
			return UnreadyReason{fmt.Sprintf("the readiness probe of container %s (%s) is failing", s.Name, describeProbe(spec.ReadinessProbe)), describe}
		}
	}
	if c := condition(pod, corev1.PodReady); c != nil && c.Status != corev1.ConditionTrue && c.Message != "" {
		return UnreadyReason{c.Message, describe}
	}
	return UnreadyReason{}
}

// explainStopped explains why a container is not running. The reason is empty if the container is running or starting.
func explainStopped(pod *corev1.Pod, s *corev1.ContainerStatus, what string) UnreadyReason {
	last := s.LastTerminationState.Terminated
	switch w, t := s.State.Waiting, s.State.Terminated; {
	case w != nil && w.Reason != "" && w.Reason != "ContainerCreating" && w.Reason != "PodInitializing":
		u := UnreadyReason{fmt.Sprintf("%s %s is in %s", what, s.Name, w.Reason), logsCommand(pod, s)}
		if last != nil {
			u.Reason += ", " + exitText(last)
		} else if w.Message != "" { // for example, an image pull error
			u.Reason, u.Advice = u.Reason+": "+w.Message, shell.Command("kubectl -n %s describe pod %s", pod.Namespace, pod.Name)
		}
		return u
	case t != nil:
		return UnreadyReason{fmt.Sprintf("%s %s is not running: %s", what, s.Name, exitText(t)), logsCommand(pod, s)}
	}
	return UnreadyReason{}
}

func exitText(t *corev1.ContainerStateTerminated) string {
	text := fmt.Sprintf("exited with code %d", t.ExitCode)
	if t.Reason != "" && t.Reason != "Error" {
		text += " (" + t.Reason + ")"
	}
	return text
}

// logsCommand returns the command that prints a container's logs. If the container is waiting to restart, the command
// prints the logs of the previous run.
func logsCommand(pod *corev1.Pod, s *corev1.ContainerStatus) string {
	text := shell.Command("kubectl -n %s logs %s -c %s", pod.Namespace, pod.Name, s.Name)
	if s.State.Waiting != nil && s.LastTerminationState.Terminated != nil {
		text += " --previous"
	}
	return text
}

func condition(pod *corev1.Pod, kind corev1.PodConditionType) *corev1.PodCondition {
	for i := range pod.Status.Conditions {
		if pod.Status.Conditions[i].Type == kind {
			return &pod.Status.Conditions[i]
		}
	}
	return nil
}

// containerOf returns the named container's spec, or an empty container if there is none.
func containerOf(pod *corev1.Pod, name string) *corev1.Container {
	for i := range pod.Spec.Containers {
		if pod.Spec.Containers[i].Name == name {
			return &pod.Spec.Containers[i]
		}
	}
	return &corev1.Container{}
}

func describeProbe(p *corev1.Probe) string {
	switch {
	case p.GRPC != nil:
		return fmt.Sprintf("grpc, port %d", p.GRPC.Port)
	case p.HTTPGet != nil:
		return fmt.Sprintf("HTTP %s, port %s", p.HTTPGet.Path, p.HTTPGet.Port.String())
	case p.TCPSocket != nil:
		return "TCP, port " + p.TCPSocket.Port.String()
	case p.Exec != nil:
		return "exec " + strings.Join(p.Exec.Command, " ")
	}
	return "unknown probe type"
}

// RunningSince returns the later of the last container start and the time when the pod became ready. It returns the
// zero time if the status has neither.
func RunningSince(pod *corev1.Pod) (latest time.Time) {
	for _, s := range pod.Status.ContainerStatuses {
		if r := s.State.Running; r != nil && r.StartedAt.After(latest) {
			latest = r.StartedAt.Time
		}
	}
	if c := condition(pod, corev1.PodReady); c != nil && c.Status == corev1.ConditionTrue && c.LastTransitionTime.After(latest) {
		latest = c.LastTransitionTime.Time
	}
	return latest
}
