package annotations

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/nodecache"
)

// KeyErrors collects the results of [WhyIgnored] for one object, up to a limit. The zero value is empty.
type KeyErrors []string

// Add checks a label or annotation.
func (l *KeyErrors) Add(on Place, form Form, name, value string) {
	if len(*l) > maxIgnored {
		return
	}
	switch text := WhyIgnored(on, form, name, value); {
	case text == "":
	case len(*l) == maxIgnored:
		*l = append(*l, "further labels or annotations have no effect")
	default:
		*l = append(*l, text)
	}
}

// CheckKeys returns a message for each label and annotation of an object that [WhyIgnored] rejects.
func CheckKeys(on Place, m *metav1.ObjectMeta) []string {
	return checkKeys(on, m, &metav1.ObjectMeta{})
}

// checkKeys is like CheckKeys, but skips the entries that also appear in except.
func checkKeys(on Place, m, except *metav1.ObjectMeta) []string {
	var errs KeyErrors
	check := func(form Form, all, except map[string]string) {
		for _, name := range slices.Sorted(maps.Keys(all)) {
			if other, ok := except[name]; !ok || other != all[name] {
				errs.Add(on, form, name, all[name])
			}
		}
	}
	check(Label, m.Labels, except.Labels)
	check(Annotation, m.Annotations, except.Annotations)
	return errs
}

// CheckPod returns a message for each label and annotation of a pod or pod template that has no effect.
func CheckPod(m *metav1.ObjectMeta) []string {
	return append(CheckKeys(OnPod, m), ParsePod(m.Namespace, m.Annotations).Ignored...)
}

// ParsePod returns the settings in the annotations of a pod or pod template. It assumes that the pod has one gRPC port,
// so it accepts a [Services] annotation without ports.
func ParsePod(namespace string, all map[string]string) *nodecache.Common {
	v := valuesOf(all)
	var detected []nodecache.GRPCPort
	if _, ok := v.get(GRPCPort); !ok {
		detected = []nodecache.GRPCPort{{Port: 1}}
	}
	c := &nodecache.Common{Namespace: namespace}
	v.ReadPod(c, detected)
	return c
}

// CheckService returns a message for each label and annotation of a Service that has no effect.
func CheckService(s *corev1.Service) []string {
	out := &nodecache.KubeService{Selects: len(s.Spec.Selector) > 0, External: strings.TrimSuffix(s.Spec.ExternalName, ".")}
	for _, p := range s.Spec.Ports {
		if p.Protocol == "" || p.Protocol == corev1.ProtocolTCP {
			out.Ports = append(out.Ports, nodecache.ServicePort{Port: uint16(p.Port)})
		}
	}
	return ReadService(out, s)
}

// CheckRoute returns a message for each label and annotation of a Gateway API route that has no effect. It accepts the
// labels of workloads, which kustomize sets on all objects.
func CheckRoute(m *metav1.ObjectMeta) []string {
	common := maps.Clone(m.Labels)
	maps.DeleteFunc(common, func(name, value string) bool { return WhyIgnored(OnWorkload, Label, name, value) != "" })
	return checkKeys(OnRoute, m, &metav1.ObjectMeta{Labels: common})
}

// Workload holds the metadata of any object with a pod template, and of its templates. Decode it from JSON.
type Workload struct {
	Metadata metav1.ObjectMeta `json:"metadata"`
	Spec     struct {
		Template    template `json:"template"`
		JobTemplate struct {
			Metadata metav1.ObjectMeta `json:"metadata"`
			Spec     struct {
				Template template `json:"template"`
			} `json:"spec"`
		} `json:"jobTemplate"`
	} `json:"spec"`
}

type template struct {
	Metadata *metav1.ObjectMeta `json:"metadata"`
}

// Check returns a message for each label and annotation of the workload and its templates that has no effect. It accepts
// copies of the pod template's entries, because kustomize and many charts set the same ones everywhere.
func (w *Workload) Check() []string {
	pod := &metav1.ObjectMeta{}
	for _, t := range []template{w.Spec.Template, w.Spec.JobTemplate.Spec.Template} {
		if t.Metadata != nil {
			pod = t.Metadata
		}
	}
	return slices.Concat(
		CheckPod(pod),
		checkKeys(OnWorkload, &w.Metadata, pod),
		checkKeys(onJobTemplate, &w.Spec.JobTemplate.Metadata, pod))
}

// Join combines messages into one line.
func Join(messages []string) string {
	return strings.ReplaceAll(strings.Join(messages, "; "), "?; ", "? ")
}
