package podstatus

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// startupPatience is how long a sidecar may run without passing its startup probe. It usually takes a second.
const startupPatience = 25 * time.Second

// Obstacle is what keeps a sidecar from starting.
type Obstacle int

// The obstacles.
const (
	Exits       Obstacle = iota // the container exits, or the runtime cannot run it
	NoImage                     // the image cannot be pulled
	OutOfMemory                 // the container was OOM-killed
	NotStarted                  // the container runs, but its startup probe fails
)

// SidecarFailure describes a sidecar that fails to start.
type SidecarFailure struct {
	Obstacle Obstacle
	Reason   string // as in [UnreadyReason]
}

// imageReasons are the kubelet's reasons for waiting without an image.
var imageReasons = []string{
	"ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName", "ImageInspectError",
	"RegistryUnavailable", "SignatureValidationFailed",
}

// FindSidecarFailure returns why the named native sidecar fails to start. It returns nil if the sidecar runs, is starting
// normally, or is no longer needed.
func FindSidecarFailure(pod *corev1.Pod, name string, now time.Time) *SidecarFailure {
	i := slices.IndexFunc(pod.Status.InitContainerStatuses, func(s corev1.ContainerStatus) bool { return s.Name == name })
	if i < 0 || IsTerminated(pod) || isCompleting(pod) {
		return nil
	}
	s := &pod.Status.InitContainerStatuses[i]
	ended := cmp.Or(s.State.Terminated, s.LastTerminationState.Terminated)
	reason := explainStopped(pod, s, "container").Reason
	if running := s.State.Running; running != nil {
		hasStarted := s.Ready || s.Started != nil && *s.Started
		switch {
		case hasStarted:
			return nil
		case !running.StartedAt.IsZero() && now.Sub(running.StartedAt.Time) >= startupPatience:
			return &SidecarFailure{NotStarted, fmt.Sprintf("container %s has not passed its startup probe in %v", name, startupPatience)}
		case s.RestartCount > 1 && hasCrashed(ended): // between two crashes
			reason = fmt.Sprintf("container %s %s and was restarted", name, exitText(ended))
		}
	}
	switch {
	case reason == "" || s.State.Terminated != nil && !hasCrashed(ended):
		return nil
	case s.State.Waiting != nil && slices.Contains(imageReasons, s.State.Waiting.Reason):
		return &SidecarFailure{NoImage, reason}
	case ended != nil && ended.Reason == "OOMKilled":
		return &SidecarFailure{OutOfMemory, reason}
	case ended != nil && ended.Message != "": // the runtime's error, or the end of the log
		message := strings.TrimSpace(ended.Message)
		reason += ": " + message[strings.LastIndexByte(message, '\n')+1:]
	}
	return &SidecarFailure{Exits, reason}
}

// hasCrashed reports whether a container failed by itself, as opposed to being lost in a restart of its node.
func hasCrashed(t *corev1.ContainerStateTerminated) bool {
	return t != nil && t.ExitCode != 0 && t.Reason != "Unknown" && t.Reason != "ContainerStatusUnknown"
}

// isCompleting reports whether the kubelet stops a pod's sidecars because its containers have finished, as in a Job.
func isCompleting(pod *corev1.Pod) bool {
	statuses := pod.Status.ContainerStatuses
	isUnfinished := func(s corev1.ContainerStatus) bool { return s.State.Terminated == nil }
	canFinish := pod.Spec.RestartPolicy != corev1.RestartPolicyAlways
	return canFinish && len(statuses) > 0 && !slices.ContainsFunc(statuses, isUnfinished)
}
