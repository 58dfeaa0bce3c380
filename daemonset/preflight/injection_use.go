package preflight

import (
	"context"
	"encoding/json"
	"net/http"
	"reflect"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
)

// injectionUse describes how a namespace uses injection.
type injectionUse struct {
	// labeled has the objects that rely on admission to inject their pods, as KIND/NAME.
	labeled []string
	// missed has those that admission has not seen, because they were labeled while nothing injected.
	missed []string
	// waiting has the pods without a label that the namespace's label would inject if they were recreated.
	waiting []string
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

var workloadKinds = []struct{ apiVersion, kind string }{
	{"apps/v1", "deployment"},
	{"apps/v1", "statefulset"},
	{"apps/v1", "daemonset"},
	{"batch/v1", "cronjob"},
	{"argoproj.io/v1alpha1", "rollout"},
}

// findInjection returns the namespaces in which injection is enabled. After an error, the result is incomplete.
func (c *cluster) findInjection(ctx context.Context) (map[string]*injectionUse, error) {
	enabled := map[string]*injectionUse{}
	of := func(namespace string) *injectionUse {
		if enabled[namespace] == nil {
			enabled[namespace] = &injectionUse{}
		}
		return enabled[namespace]
	}
	for name, n := range c.namespaces {
		if enablesInjection(n.Labels) {
			of(name).labeled = []string{"namespace/" + name}
			of(name).add(n.Labels[injection.Label], &corev1.PodTemplateSpec{}, n, false)
		}
	}
	err := kubeclient.Each(ctx, c.Client, "/api/v1/pods", injection.Label+" in (envoy,grpc)", func(p *corev1.Pod) {
		if isTerminated(p) {
			return
		}
		u := of(p.Namespace)
		u.add(p.Labels[injection.Label], &corev1.PodTemplateSpec{ObjectMeta: p.ObjectMeta, Spec: p.Spec}, c.namespaces[p.Namespace], true)
		if !injection.Injected(p) {
			u.labeled, u.missed = append(u.labeled, "pod/"+p.Name), append(u.missed, "pod/"+p.Name)
		}
	})
	for name, n := range c.namespaces {
		if err == nil && enablesInjection(n.Labels) {
			of(name).waiting, err = c.findWaiting(ctx, n)
		}
	}
	// Check workloads too: a workload whose pods are denied has no pods to list.
	for _, k := range workloadKinds {
		if err != nil {
			break
		}
		err = kubeclient.Each(ctx, c.Client, "/apis/"+k.apiVersion+"/"+k.kind+"s", "", func(w *struct {
			Metadata metav1.ObjectMeta
			Spec     struct {
				Template    corev1.PodTemplateSpec
				JobTemplate struct {
					Spec struct{ Template corev1.PodTemplateSpec }
				}
			}
		}) {
			t := &w.Spec.Template
			if k.kind == "cronjob" {
				t = &w.Spec.JobTemplate.Spec.Template
			}
			labels := t.Labels
			_, inTemplate := labels[injection.Label]
			if !inTemplate {
				labels = w.Metadata.Labels
			}
			if !enablesInjection(labels) {
				return
			}
			u, name := of(w.Metadata.Namespace), k.kind+"/"+w.Metadata.Name
			u.add(labels[injection.Label], t, c.namespaces[w.Metadata.Namespace], false)
			if injection.Injected(&corev1.Pod{Spec: t.Spec}) { // by the inject command
				return
			}
			u.labeled = append(u.labeled, name)
			// Admission never copies the label of an owned workload, or of a Rollout without a template.
			if !inTemplate && metav1.GetControllerOf(&w.Metadata) == nil && len(t.Spec.Containers) > 0 {
				u.missed = append(u.missed, name)
			}
		})
		// Argo Rollouts is optional. The API server checks permissions before it checks that a resource exists.
		if code := kubeclient.Code(err); k.kind == "rollout" && (code == http.StatusNotFound || code == http.StatusForbidden) {
			err = nil
		}
	}
	return enabled, err
}

// findWaiting returns [injectionUse.waiting] for a labeled namespace.
func (c *cluster) findWaiting(ctx context.Context, ns *corev1.Namespace) (pods []string, err error) {
	err = kubeclient.Each(ctx, c.Client, "/api/v1/namespaces/"+ns.Name+"/pods", "!"+injection.Label, func(p *corev1.Pod) {
		if isTerminated(p) || injection.Injected(p) {
			return
		}
		object, _ := json.Marshal(p) // it was just decoded
		// Unsupported pods get no patch.
		if patch, _ := injection.Patch("pods", object, ns, injection.Options{}); patch != nil {
			pods = append(pods, "pod/"+p.Name)
		}
	})
	return pods, err
}

func isTerminated(p *corev1.Pod) bool {
	return p.DeletionTimestamp != nil || p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed
}
