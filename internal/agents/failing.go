package agents

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/cluster/podstatus"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

// maxLogs is the maximum number of failing pods whose logs are read. Usually all pods fail for the same reason.
const maxLogs = 5

// Failing is an agent or controller pod that crashes or cannot start, for example because of an invalid flag.
type Failing struct {
	Node, Pod string
	Reason    string // such as "container agent is in CrashLoopBackOff, exited with code 2"
	LastLine  string // last log line; empty if the log is unavailable
}

// IsController reports whether the pod is a controller replica.
func (f Failing) IsController() bool { return strings.HasPrefix(f.Pod, protocol.ControllerName) }

func (f Failing) String() string {
	text := fmt.Sprintf("pod %s on node %s failed to start: %s", f.Pod, cmp.Or(f.Node, "(none)"), f.Reason)
	if f.LastLine != "" {
		text += ". Last log line: " + f.LastLine
	}
	return text
}

// Problem returns the pod as a problem of the installation.
func (f Failing) Problem() diagnosis.Problem { return diagnosis.StartFailed.Raise("%s", f) }

// FindFailing returns the failing agent and controller pods in a namespace, sorted by node. During an upgrade, a node
// can have a failing new agent next to a working old one.
func FindFailing(ctx context.Context, api *kubeclient.Client, namespace string) ([]Failing, error) {
	path := "/api/v1/namespaces/" + url.PathEscape(namespace) + "/pods"
	type container struct {
		Failing
		status *corev1.ContainerStatus
	}
	var found []container
	selector := "app.kubernetes.io/name in (fingerpost," + protocol.ControllerName + ")"
	err := kubeclient.Each(ctx, api, path, selector, func(p *corev1.Pod) {
		if s := failedContainer(p); s != nil && !podstatus.IsTerminated(p) {
			f := Failing{Node: p.Spec.NodeName, Pod: p.Name, Reason: podstatus.ExplainUnready(p).Reason}
			if s.State.Running != nil {
				f.Reason = fmt.Sprintf("container %s exited with code %d and was restarted", s.Name, s.LastTerminationState.Terminated.ExitCode)
			}
			found = append(found, container{f, s})
		}
	})
	if err != nil {
		return nil, err
	}
	slices.SortFunc(found, func(a, b container) int { return cmp.Or(cmp.Compare(a.Node, b.Node), cmp.Compare(a.Pod, b.Pod)) })
	all := make([]Failing, len(found))
	for i, c := range found {
		if i < maxLogs {
			c.LastLine = lastLine(ctx, api, path+"/"+c.Pod+"/log", c.status)
		}
		all[i] = c.Failing
	}
	return all, nil
}

// failedContainer returns the container that keeps a pod unready because it exited or cannot start. It returns nil if
// there is none, for example while the pod is starting.
func failedContainer(p *corev1.Pod) *corev1.ContainerStatus {
	for _, list := range [][]corev1.ContainerStatus{p.Status.InitContainerStatuses, p.Status.ContainerStatuses} {
		for i := range list {
			s := &list[i]
			ended, waiting := cmp.Or(s.State.Terminated, s.LastTerminationState.Terminated), s.State.Waiting
			cannotStart := waiting != nil && !slices.Contains([]string{"", "ContainerCreating", "PodInitializing"}, waiting.Reason)
			if !s.Ready && (cannotStart || ended != nil && ended.ExitCode != 0) {
				return s
			}
		}
	}
	return nil
}

// lastLine returns the last line that a container logged before it exited, or "" if the log is unavailable.
func lastLine(ctx context.Context, api *kubeclient.Client, path string, s *corev1.ContainerStatus) string {
	previous := s.State.Terminated == nil && s.LastTerminationState.Terminated != nil
	var text []byte
	err := api.Send(ctx, http.MethodGet, path, url.Values{
		"container": {s.Name}, "previous": {strconv.FormatBool(previous)}, "tailLines": {"1"},
	}, nil, &text)
	if ended := cmp.Or(s.State.Terminated, s.LastTerminationState.Terminated); err != nil && ended != nil {
		text = []byte(ended.Message)
	}
	text = bytes.TrimSpace(text)
	return string(text[bytes.LastIndexByte(text, '\n')+1:])
}
