package connectivity

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/cluster/podstatus"
	"github.com/fingerpost/fingerpost/internal/text/shell"
)

const (
	// pollInterval is the interval for polling the API server.
	pollInterval = 500 * time.Millisecond
	// removeTimeout is the timeout for deleting the namespaces.
	removeTimeout = 2 * time.Minute
)

// namespaces returns the namespaces that the test uses.
func (t *test) namespaces() []string {
	if t.controller {
		return []string{t.Namespace, restricted(t.Namespace)}
	}
	return []string{t.Namespace}
}

// poll calls f until it returns true or an error, or until ctx ends.
func poll(ctx context.Context, f func() (done bool, err error)) error {
	return wait.PollUntilContextCancel(ctx, pollInterval, true, func(context.Context) (bool, error) { return f() })
}

// removeLeftovers deletes namespaces left by an earlier run. It fails if a namespace exists that the test did not
// create.
func (t *test) removeLeftovers(ctx context.Context) error {
	var left []string
	for _, name := range []string{t.Namespace, restricted(t.Namespace)} {
		var n corev1.Namespace
		switch err := t.API.Get(ctx, "/api/v1/namespaces/"+name, &n); {
		case kubeclient.Code(err) == http.StatusNotFound:
		case err != nil:
			return fmt.Errorf("failed to get namespace %s: %w", name, err)
		case n.Labels[managedByLabel] != managedBy:
			return fmt.Errorf("namespace %s already exists and was not created by this test; "+
				"choose another with --test-namespace", name)
		default:
			left = append(left, name)
		}
	}
	if len(left) == 0 {
		return nil
	}
	t.Progress("removing leftovers from an earlier run")
	return t.removeNamespaces(ctx, left)
}

func (t *test) createNamespaces(ctx context.Context) error {
	t.Progress("creating " + strings.Join(t.namespaces(), " and "))
	for _, name := range t.namespaces() {
		level := "privileged"
		if name != t.Namespace {
			level = "restricted"
		}
		if err := t.API.Send(ctx, http.MethodPost, "/api/v1/namespaces", nil, newNamespace(name, level), nil); err != nil {
			return fmt.Errorf("failed to create namespace %s: %w", name, err)
		}
		t.created = append(t.created, name)
	}
	return nil
}

func (t *test) removeNamespaces(ctx context.Context, names []string) error {
	ctx, cancel := context.WithTimeout(ctx, removeTimeout)
	defer cancel()
	for _, name := range names {
		if err := t.API.Delete(ctx, "/api/v1/namespaces/"+name); err != nil && kubeclient.Code(err) != http.StatusConflict { // Conflict: already terminating
			return fmt.Errorf("failed to delete namespace %s: %w; run %s",
				name, err, shell.Command("kubectl delete namespace %s", name))
		}
	}
	var held string
	err := poll(ctx, func() (bool, error) {
		for _, name := range names {
			var n corev1.Namespace
			err := t.API.Get(ctx, "/api/v1/namespaces/"+name, &n)
			if kubeclient.Code(err) == http.StatusNotFound {
				continue
			}
			held = name + terminationReason(&n)
			return false, nil // retry on other errors
		}
		return true, nil
	})
	if err != nil {
		return fmt.Errorf("namespace %s is still terminating after %s; see kubectl get namespaces", held, removeTimeout)
	}
	return nil
}

// terminationReason returns what blocks a terminating namespace, in parentheses, or "".
func terminationReason(n *corev1.Namespace) string {
	for _, c := range n.Status.Conditions {
		if c.Status == corev1.ConditionTrue && c.Message != "" {
			return " (" + c.Message + ")"
		}
	}
	return ""
}

func podPath(p *corev1.Pod) string { return "/api/v1/namespaces/" + p.Namespace + "/pods/" + p.Name }

// createPod creates a pod. It retries until Kubernetes has created the new namespace's default service account.
func (t *test) createPod(ctx context.Context, p *corev1.Pod) (made *corev1.Pod, err error) {
	waitErr := poll(ctx, func() (bool, error) {
		made = &corev1.Pod{}
		err = t.API.Send(ctx, http.MethodPost, "/api/v1/namespaces/"+p.Namespace+"/pods", nil, p, made)
		return err == nil || !strings.Contains(err.Error(), "serviceaccount"), nil
	})
	return made, cmp.Or(err, waitErr)
}

// waitFor waits until done is true for all pods with a role, and returns them sorted by name. If the deadline of ctx
// expires first, it returns the pods in their current state, without an error.
func (t *test) waitFor(ctx context.Context, role, what string, done func(*corev1.Pod) bool) ([]*corev1.Pod, error) {
	var list []*corev1.Pod
	reported := ""
	err := poll(ctx, func() (bool, error) {
		var now []*corev1.Pod
		for _, namespace := range t.namespaces() {
			if err := kubeclient.Each(ctx, t.API, "/api/v1/namespaces/"+namespace+"/pods", roleLabel+"="+role, func(p *corev1.Pod) { now = append(now, p) }); err != nil {
				return false, nil // the API server may be briefly unavailable
			}
		}
		list = now
		n, waiting := 0, ""
		for _, p := range list {
			if done(p) {
				n++
			} else if waiting == "" {
				waiting = "; " + p.Name + ": " + cmp.Or(podstatus.ExplainUnready(p).Reason, "starting")
			}
		}
		if text := fmt.Sprintf("%d of %d %s%s", n, len(list), what, waiting); text != reported {
			t.Progress(text)
			reported = text
		}
		return n == len(list), nil
	})
	if errors.Is(err, context.DeadlineExceeded) {
		err = nil
	}
	slices.SortFunc(list, func(a, b *corev1.Pod) int { return strings.Compare(a.Name, b.Name) })
	return list, err
}

// hasEnded reports whether a pod's client container has exited. The sidecar may keep the pod running a little longer.
func hasEnded(p *corev1.Pod) bool {
	return p.Status.Phase == corev1.PodFailed || p.Status.Phase == corev1.PodSucceeded ||
		slices.ContainsFunc(p.Status.ContainerStatuses, func(s corev1.ContainerStatus) bool { return s.Name == "test" && s.State.Terminated != nil })
}

func isInjected(p *corev1.Pod) bool { return injection.Injected(p) }

// explainPod returns why a pod is not ready, and a command to investigate. It also reads Events, because the pod status
// reveals little while the kubelet sets up volumes and networking.
func (t *test) explainPod(ctx context.Context, p *corev1.Pod) (cause, next string) {
	u := podstatus.ExplainUnready(p)
	cause = cmp.Or(u.Reason, "starting")
	var events struct{ Items []corev1.Event }
	err := t.API.Send(context.WithoutCancel(ctx), http.MethodGet, "/api/v1/namespaces/"+p.Namespace+"/events", // ctx may have expired
		url.Values{"fieldSelector": {"type=Warning,involvedObject.uid=" + string(p.UID)}}, nil, &events)
	if err == nil && len(events.Items) > 0 {
		last := slices.MaxFunc(events.Items, func(a, b corev1.Event) int { return lastSeen(a).Compare(lastSeen(b)) })
		if !strings.Contains(cause, last.Message) {
			cause += "; " + last.Reason + ": " + strings.Join(strings.Fields(last.Message), " ")
		}
	}
	return cause, keep(cmp.Or(u.Advice, shell.Command("kubectl -n %s describe pod %s", p.Namespace, p.Name)))
}

// lastSeen returns the time of an Event's latest occurrence. Which field holds it depends on the Event's author.
func lastSeen(e corev1.Event) time.Time {
	at := e.LastTimestamp.Time
	if e.EventTime.After(at) {
		at = e.EventTime.Time
	}
	if e.Series != nil && e.Series.LastObservedTime.After(at) {
		at = e.Series.LastObservedTime.Time
	}
	return at
}
