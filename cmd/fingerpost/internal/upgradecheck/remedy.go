package upgradecheck

import (
	"context"
	"fmt"
	"net/url"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/internal/text/shell"
)

// injectAgain is the remedy for a sidecar that is part of a manifest. Commands are in backquotes, because Helm and
// "fingerpost check" join the lines of a hook's log.
const injectAgain = "inject the original manifest again with `kubectl fingerpost inject -f FILE | kubectl apply -f -`"

// manager has the fields that are decoded from an object with a pod template.
type manager struct {
	Metadata metav1.ObjectMeta
	Spec     struct {
		Paused         bool
		UpdateStrategy struct{ Type string }
		Template       corev1.PodTemplateSpec
	}
}

// remedy describes how to give the workload's pods a current sidecar.
func (w *workload) remedy(ctx context.Context, api *kubeclient.Client) string {
	if w.Kind == "Pod" {
		return fmt.Sprintf("no controller replaces this pod: delete it with `%s`, and create it again; "+
			"if its manifest contains the sidecar, %s", format.DeletePodCommand(w.Namespace, w.Name), injectAgain)
	}
	m := w.readManager(ctx, api)
	if m == nil {
		return w.replacement(&manager{}) + "; if its pod template contains the sidecar, first " + injectAgain
	}
	if !hasUnsupportedSidecar(&m.Spec.Template.Spec) {
		return w.replacement(m)
	}
	switch w.Kind {
	case "Job":
		source := "its pod template"
		if cronJob := metav1.GetControllerOf(&m.Metadata); cronJob != nil && cronJob.Kind == "CronJob" {
			source = "the pod template of cronjob/" + cronJob.Name
		}
		return w.replacement(m) + "; the sidecar is in " + source + ", so before the next run, " + injectAgain
	case "ReplicaSet": // a changed template replaces no pod
		return "the sidecar is in its pod template: " + injectAgain + ", then " + w.replacement(m)
	}
	return "the sidecar is in its pod template: " + injectAgain
}

// readManager returns the object with the workload's pod template, or nil if that is unknown or unreadable.
func (w *workload) readManager(ctx context.Context, api *kubeclient.Client) *manager {
	group := "apps"
	resource := strings.ToLower(w.Kind) + "s"
	name := w.Name
	switch w.Kind {
	case "Deployment", "StatefulSet", "DaemonSet", "ReplicaSet":
	case "Job":
		group = "batch"
	case "Rollout": // which can take its template from another object
		resource = "replicasets"
		name = w.owner
	default:
		return nil
	}
	path := fmt.Sprintf("/apis/%s/v1/namespaces/%s/%s/%s", group, url.PathEscape(w.Namespace), resource, url.PathEscape(name))
	var m manager
	if err := api.Get(ctx, path, &m); err != nil {
		return nil
	}
	return &m
}

// replacement describes how to replace the workload's pods.
func (w *workload) replacement(m *manager) string {
	restart := format.RestartCommand(w.Workload, w.pods[0])
	target := format.RolloutTarget(w.Workload)
	rolls := w.Kind == "Rollout" || target != "" && m.Spec.UpdateStrategy.Type != "OnDelete"
	switch {
	case w.Kind == "Job":
		return "wait until it has finished, or end it with `" + shell.Command("kubectl -n %s delete job %s", w.Namespace, w.Name) + "`"
	case restart == "":
		return "wait until it has finished, or delete it"
	case m.Spec.Paused:
		resume := shell.Command("kubectl -n %s rollout resume %s", w.Namespace, target)
		return "resume it with `" + resume + "`, and restart it with `" + restart + "`"
	case rolls:
		return "restart it with `" + restart + "`"
	}
	var deletions []string
	for _, pod := range w.pods {
		deletions = append(deletions, "`"+format.DeletePodCommand(w.Namespace, pod)+"`")
	}
	return "delete its pods one at a time, and wait for each replacement: " + strings.Join(deletions, ", ")
}
