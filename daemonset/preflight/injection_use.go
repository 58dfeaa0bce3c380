package preflight

import (
	"context"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/cluster/podstatus"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

// injectionUse describes how a namespace uses injection.
type injectionUse struct {
	// labeled has the objects that rely on admission to inject their pods, as KIND/NAME.
	labeled []string
	// missed has those that admission has not seen, because they were labeled while nothing injected.
	missed []string
	// waiting has the pods without a label that the namespace's label would inject if they were recreated.
	waiting []managedPod
	// sidecarPods has the pods that have a sidecar, and stuck those whose sidecar fails to start.
	sidecarPods []managedPod
	stuck       []stuckPod
	// problems are those of [cluster.diagnoseInjected].
	problems []diagnosis.Problem
	// workloads has the workloads whose pods are injected, by their own label or by the namespace's.
	workloads []*workload
	// example is a pod that admission would inject if it were created again. It may be nil.
	example *workload
	// sidecars has the distinct sidecars of the pods and workloads.
	sidecars []sidecar
	// usesSocket is set if any of them, or any proxyless client, connects to the agent socket.
	usesSocket bool
}

// sidecar has what determines the resources of a sidecar.
type sidecar struct {
	annotations map[string]string            // only those for the sidecar
	existing    *corev1.ResourceRequirements // nil unless the pod or template is already injected
	inManifest  bool                         // the template is injected, so annotations no longer apply
	podLevel    bool                         // the pod has pod-level resources
}

// add records a pod or pod template that enables injection. ns may be nil.
func (u *injectionUse) add(mode string, t *corev1.PodTemplateSpec, ns *corev1.Namespace, isPod bool) {
	if i := slices.IndexFunc(t.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == injection.Volume }); i >= 0 {
		u.usesSocket = u.usesSocket || t.Spec.Volumes[i].HostPath != nil
	} else {
		u.usesSocket = u.usesSocket || injection.AgentConnection(t.Annotations, ns) != injection.TLS
	}
	if mode != injection.Envoy {
		return
	}
	s := sidecar{annotations: map[string]string{}, existing: sidecarResources(&t.Spec)}
	s.inManifest = s.existing != nil && !isPod
	s.podLevel = t.Spec.Resources != nil && len(t.Spec.Resources.Requests)+len(t.Spec.Resources.Limits) > 0
	for key, value := range t.Annotations {
		if strings.HasPrefix(key, sidecarPrefix) {
			s.annotations[key] = value
		}
	}
	if !slices.ContainsFunc(u.sidecars, func(other sidecar) bool { return reflect.DeepEqual(other, s) }) {
		u.sidecars = append(u.sidecars, s)
	}
}

// enablesInjection reports whether the labels of an object enable injection.
func enablesInjection(labels map[string]string) bool {
	return labels[injection.Label] == injection.Envoy || labels[injection.Label] == injection.GRPC
}

// usesByNamespace has the namespaces in which injection is enabled.
type usesByNamespace map[string]*injectionUse

func (m usesByNamespace) of(namespace string) *injectionUse {
	if m[namespace] == nil {
		m[namespace] = &injectionUse{}
	}
	return m[namespace]
}

// findInjection returns the namespaces in which injection is enabled. After an error, the result is incomplete.
func (c *cluster) findInjection(ctx context.Context) (usesByNamespace, error) {
	enabled := usesByNamespace{}
	selector := injection.Label + " in (envoy,grpc)"
	for name, n := range c.namespaces {
		if enablesInjection(n.Labels) && c.covers(name) {
			enabled.of(name).labeled = []string{"namespace/" + name}
			enabled.of(name).add(n.Labels[injection.Label], &corev1.PodTemplateSpec{}, n, false)
			selector = injection.Label + "!=" + injection.Never
		}
	}
	err := kubeclient.Each(ctx, c.Client, c.covered("/api/v1/pods"), selector, func(p *corev1.Pod) {
		if !isTerminated(p) {
			c.addPod(enabled, p)
		}
	})
	if err != nil {
		return enabled, err
	}
	// Check workloads too: a workload whose pods are denied has no pods to list.
	return enabled, c.eachWorkload(ctx, func(w *workload) { c.addWorkload(enabled, w) })
}

func (c *cluster) addPod(enabled usesByNamespace, p *corev1.Pod) {
	ns := c.namespaces[p.Namespace]
	if !enablesInjection(p.Labels) {
		if isWaiting(p, ns) {
			u := enabled.of(p.Namespace)
			u.waiting = append(u.waiting, newManagedPod(p))
			u.offerExample(p)
		}
		return
	}
	u := enabled.of(p.Namespace)
	u.add(p.Labels[injection.Label], &corev1.PodTemplateSpec{ObjectMeta: p.ObjectMeta, Spec: p.Spec}, ns, true)
	if injection.Injected(p) {
		u.problems = append(u.problems, c.diagnoseInjected(p)...)
	}
	switch {
	case !injection.Injected(p):
		u.labeled = append(u.labeled, "pod/"+p.Name)
		u.missed = append(u.missed, "pod/"+p.Name)
		u.offerExample(p)
	case sidecarResources(&p.Spec) != nil:
		u.sidecarPods = append(u.sidecarPods, newManagedPod(p))
		u.offerExample(p)
		if failure := podstatus.FindSidecarFailure(p, injection.Container, time.Now()); failure != nil {
			u.stuck = append(u.stuck, stuckPod{p.DeepCopy(), failure})
		}
	}
}

// isWaiting reports whether a pod belongs in [injectionUse.waiting]. ns may be nil.
func isWaiting(p *corev1.Pod, ns *corev1.Namespace) bool {
	_, isLabeled := p.Labels[injection.Label]
	if isLabeled || ns == nil || !enablesInjection(ns.Labels) || injection.Injected(p) {
		return false
	}
	object, _ := json.Marshal(p) // it was just decoded
	// Unsupported pods get no patch.
	patch, _ := injection.Patch("pods", object, ns, injection.Options{})
	return patch != nil
}

// offerExample sets [injectionUse.example], unless there is one.
func (u *injectionUse) offerExample(p *corev1.Pod) {
	if u.example != nil {
		return
	}
	t := (&corev1.PodTemplateSpec{ObjectMeta: p.ObjectMeta, Spec: p.Spec}).DeepCopy()
	t.Spec.NodeName = ""
	t.Spec.EphemeralContainers = nil
	u.example = &workload{namespace: p.Namespace, name: "pod/" + p.Name, template: t}
	if injection.Injected(p) {
		u.example.original = t.Spec.DeepCopy()
		removeSidecar(&t.Spec)
	}
}

func (c *cluster) addWorkload(enabled usesByNamespace, w *workload) {
	ns := c.namespaces[w.namespace]
	mode, inTemplate := w.template.Labels[injection.Label]
	if !inTemplate {
		mode = w.labels[injection.Label]
	}
	isLabeled := mode == injection.Envoy || mode == injection.GRPC
	inherits := mode == "" && ns != nil && enablesInjection(ns.Labels)
	if w.isJob { // its template is immutable, so only the template's label counts
		isLabeled = isLabeled && inTemplate
	}
	if !isLabeled && !inherits {
		return
	}
	u := enabled.of(w.namespace)
	u.workloads = append(u.workloads, w)
	if !isLabeled {
		return
	}
	u.add(mode, w.template, ns, false)
	if w.isInjected() {
		return
	}
	u.labeled = append(u.labeled, w.name)
	// Admission never copies the label of an owned workload, or of a Rollout without a template.
	if !inTemplate && !w.isOwned && len(w.template.Spec.Containers) > 0 {
		u.missed = append(u.missed, w.name)
	}
}

func isTerminated(p *corev1.Pod) bool { return podstatus.IsTerminated(p) }
