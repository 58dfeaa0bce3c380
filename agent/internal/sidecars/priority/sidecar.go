//go:build linux

package priority

import (
	"errors"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent/internal/calls/workloads"
	"github.com/fingerpost/fingerpost/internal/dataplane/wellknown"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// longestBackoff bounds the time between attempts to find a sidecar's cgroup.
	longestBackoff = 5 * time.Minute
	// statusDelay is how long a busy kubelet may take to report a new container.
	statusDelay = time.Minute
)

var (
	errNoCgroup   = errors.New("the pod has no injected sidecar, or a sandboxed one")
	errNotRunning = errors.New("the sidecar is not running")
)

// sidecar is the state of a pod that has an authenticated Envoy.
type sidecar struct {
	pod       *nodecache.Pod
	container *container // nil until it is found, and after it has exited
	err       error      // of the last attempt to find the container, or to set its weight

	searchBegan time.Time
	nextSearch  time.Time

	meter meter
}

// restartSearch forgets the container, and ends the backoff. A search that is overdue keeps its place in the queue.
func (s *sidecar) restartSearch(now time.Time) {
	next := now
	if s.needsSearch(now) {
		next = s.nextSearch
	}
	*s = sidecar{pod: s.pod, searchBegan: now, nextSearch: next}
}

func (s *sidecar) hasNoCgroup() bool { return errors.Is(s.err, errNoCgroup) }

func (s *sidecar) needsSearch(now time.Time) bool {
	return s.container == nil && !s.hasNoCgroup() && !now.Before(s.nextSearch)
}

// finishSearch records the result of a search. Each failure doubles the time until the next one.
func (s *sidecar) finishSearch(c *container, err error, now time.Time) {
	s.container = c
	s.err = err
	if c == nil {
		s.nextSearch = now.Add(min(now.Sub(s.searchBegan), longestBackoff))
		return
	}
	s.meter = meter{last: c.readDelays(), began: now}
}

// failure returns why a running sidecar lacks its weight, or nil.
func (s *sidecar) failure(now time.Time) error {
	if s.container != nil {
		return s.err
	}
	isEarly := now.Sub(s.searchBegan) < statusDelay
	if isEarly || s.hasNoCgroup() || errors.Is(s.err, errNotRunning) {
		return nil
	}
	return s.err
}

// starvation returns the problem of a sidecar whose meter has one.
func (s *sidecar) starvation() diagnosis.Problem {
	return s.meter.problem.For(workloads.SubjectOf(s.pod))
}

// runningSidecar returns the container ID that the kubelet reports for a pod's injected sidecar, and its CPU request in
// millicores.
func runningSidecar(pod *corev1.Pod) (id string, request int64, err error) {
	containers := slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers)
	i := slices.IndexFunc(containers, func(c corev1.Container) bool { return c.Name == wellknown.SidecarContainer })
	isSandboxed := pod.Spec.RuntimeClassName != nil && wellknown.SandboxedClass.MatchString(*pod.Spec.RuntimeClassName)
	if i < 0 || isSandboxed {
		return "", 0, errNoCgroup
	}
	for _, status := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if status.Name == wellknown.SidecarContainer && status.State.Running != nil {
			_, id, _ = strings.Cut(status.ContainerID, "://")
			return id, containers[i].Resources.Requests.Cpu().MilliValue(), nil
		}
	}
	return "", 0, errNotRunning
}
