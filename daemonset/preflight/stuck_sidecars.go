package preflight

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/cluster/podstatus"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

const imageAnnotation = sidecarPrefix + "image"

// stuckPod is a pod whose sidecar fails to start.
type stuckPod struct {
	*corev1.Pod
	failure *podstatus.SidecarFailure
}

// checkStuckSidecars reports the sidecars of a namespace that fail to start, with one finding for each remedy.
func (c *cluster) checkStuckSidecars(ns *corev1.Namespace, use *injectionUse) {
	var remedies []string
	groups := map[string][]stuckPod{}
	for _, p := range use.stuck {
		remedy := c.adviseOnSidecar(ns, use, p)
		if groups[remedy] == nil {
			remedies = append(remedies, remedy)
		}
		groups[remedy] = append(groups[remedy], p)
	}
	for _, remedy := range remedies {
		c.addStuckSidecars(groups[remedy], remedy)
	}
}

func (c *cluster) addStuckSidecars(pods []stuckPod, remedy string) {
	const maxDeleted = 30 // the next check names the others
	first := pods[0]
	var subjects []diagnosis.Subject
	var replaceable []string
	for _, p := range pods {
		manager := newManagedPod(p.Pod).manager
		subject := diagnosis.Subject{Namespace: p.Namespace, Pod: p.Name}
		if manager.Kind != "" {
			subject.Workload = manager.String()
		}
		subjects = append(subjects, subject)
		// A Job's pod that has not begun loses no work.
		isUnusedJobPod := manager.Kind == "Job" && p.Status.Phase == corev1.PodPending
		if len(replaceable) < maxDeleted && (isUnusedJobPod || format.RestartCommand(manager, p.Name) != "") {
			replaceable = append(replaceable, p.Name)
		}
	}
	problem := diagnosis.SidecarStartFailed.Raise("the sidecar fails to start").Quoting(first.failure.Reason)
	f := c.addProblem("sidecars", problem.For(subjects...).Advising(remedy))
	f.Inspect = c.Shell.command(describePod.with(first.Namespace, first.Name))
	if len(replaceable) > 0 && first.failure.Obstacle != podstatus.NotStarted {
		f.Command = c.Shell.command(deletePods.with(first.Namespace, replaceable))
	}
}

// adviseOnSidecar returns the remedy for a pod, which names the setting that its sidecar came from.
func (c *cluster) adviseOnSidecar(ns *corev1.Namespace, use *injectionUse, p stuckPod) string {
	const replace = "replace the pods, which keep their old sidecar"
	image := sidecarImage(&p.Spec)
	w := use.workloadOf(newManagedPod(p.Pod))
	inManifest := w != nil && w.isInjected()
	setting, current := "the Helm value injection.image", c.defaultImage()
	switch {
	case inManifest:
		setting = "the injected manifest (--envoy-image)"
		current = sidecarImage(&w.template.Spec)
	case p.Annotations[imageAnnotation] != "":
		setting = "the pod template's annotation " + imageAnnotation
		current = image
		if w != nil {
			current = cmp.Or(w.template.Annotations[imageAnnotation], c.defaultImage())
		}
	}
	switch obstacle := p.failure.Obstacle; {
	case obstacle == podstatus.NotStarted && injection.AgentConnection(p.Annotations, ns) == injection.TLS:
		return "the sidecar waits for its configuration: check the node's agent, the controller, " +
			"and the NetworkPolicies that could block xDS over TLS"
	case obstacle == podstatus.NotStarted:
		return "the sidecar waits for its configuration: check the node's agent and the sidecar's log"
	case obstacle == podstatus.OutOfMemory:
		return adviseOnMemory(ns, p.Pod, inManifest) + ", and then " + replace
	case current != "" && current != image:
		return setting + " has changed from " + image + " to " + current + ": " + replace
	case obstacle == podstatus.NoImage:
		return "make the image " + image + " available to the nodes, or correct " + setting + " and then " + replace
	}
	return "read the sidecar's log; if the image " + image + " is the cause, correct " + setting + " and then " + replace
}

// adviseOnMemory names the setting for a sidecar that was OOM-killed.
func adviseOnMemory(ns *corev1.Namespace, p *corev1.Pod, inManifest bool) string {
	key := sidecarAnnotation(corev1.ResourceMemory, "limit")
	limit := sidecarResources(&p.Spec).Limits.Memory()
	raise := "raise the sidecar's memory limit of " + limit.String()
	switch {
	case limit.IsZero():
		return "the sidecar has no memory limit of its own: raise " + sidecarAnnotation(corev1.ResourceMemory, "request") +
			" or the pod-level limit"
	case inManifest:
		return raise + " in the injected manifest"
	case p.Annotations[key] != "":
		return raise + " in the pod template's annotation " + key
	case ns.Annotations[key] != "":
		return raise + " in the namespace's annotation " + key
	}
	return raise + " with the annotation " + key + ", which overrides the Helm value injection.resources and LimitRanges"
}

// defaultImage returns the image that admission injects, or "" if it is unknown.
func (c *cluster) defaultImage() string {
	if c.injected == nil {
		return ""
	}
	return sidecarImage(&c.injected.Spec)
}

// sidecarImage returns the image of a pod's sidecar, or "" if it has none.
func sidecarImage(spec *corev1.PodSpec) string {
	if i := slices.IndexFunc(spec.InitContainers, func(c corev1.Container) bool { return c.Name == injection.Container }); i >= 0 {
		return spec.InitContainers[i].Image
	}
	return ""
}
