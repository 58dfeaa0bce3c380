package preflight

import (
	"cmp"
	"context"
	"net/url"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

// checkHooks shows why a hook of the chart has failed or cannot start. Helm, Flux and Argo CD do not report the cause.
// The pod stays until the hook runs again.
func (c *cluster) checkHooks(ctx context.Context) {
	path := "/api/v1/namespaces/" + url.PathEscape(c.agents) + "/pods"
	// Other checks report that pods are unreadable.
	_ = kubeclient.Each(ctx, c.Client, path, "app.kubernetes.io/name=fingerpost-hook", func(p *corev1.Pod) {
		if cause := hookFailure(p); cause != "" {
			c.add("failed hook", Note, "pod "+p.Name+": "+cause, "correct the cause, and repeat the operation")
		}
	})
}

// hookFailure returns why a hook's pod has failed or waits in vain, or "".
func hookFailure(p *corev1.Pod) string {
	var output []string // of failed containers
	var unstarted string
	for _, s := range p.Status.ContainerStatuses {
		waiting, ended := s.State.Waiting, s.State.Terminated
		switch {
		case waiting != nil && waiting.Message != "":
			unstarted = "image " + s.Image + " does not start: " + waiting.Message
		case ended != nil && ended.Reason == "ContainerStatusUnknown":
			unstarted = "image " + s.Image + " did not start"
		case ended != nil && ended.ExitCode != 0:
			output = append(output, strings.Fields(ended.Message)...)
		}
	}
	if p.Status.Phase != corev1.PodFailed {
		return unstarted
	}
	return cmp.Or(strings.Join(output, " "), unstarted, p.Status.Message, "see its log")
}
