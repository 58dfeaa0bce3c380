package injection

import (
	"bytes"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

// componentPatches returns the files, by name, of a kustomize component that adds the sidecar to workloads labeled envoy.
// It is intended for clusters without MutatingAdmissionPolicies. Unlike [Files], it does not validate pods and ignores
// annotations, namespaces and pod-level resources. It does not support grpc mode, because a patch would have to name
// each container.
func componentPatches(o Options) (map[string][]byte, error) {
	if err := o.check(); err != nil {
		return nil, err
	}
	c, err := sidecar(o.Image, defaultConcurrency, resolveResources(o.Resources.annotations()), Socket, false)
	if err != nil {
		return nil, err
	}
	spec := map[string]any{"initContainers": []corev1.Container{c}, "volumes": []corev1.Volume{volume(Socket)}}
	annotations := map[string]string{evictAnnotation: safeToEvict("")}
	template := map[string]any{"metadata": map[string]any{"labels": map[string]string{Label: Envoy}, "annotations": annotations}, "spec": spec}

	files := map[string][]byte{}
	kustomization := bytes.NewBufferString(`# Generated from daemonset/injection by go generate. A strategic merge patch inserts its
# containers before the existing containers. See docs/guides/sidecar-injection.md.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
`)
	for _, p := range []struct {
		file, kinds, first, apiVersion string
		body                           map[string]any
	}{
		{"pod.yaml", "Pod", "Pod", "v1", map[string]any{"metadata": map[string]any{"annotations": annotations}, "spec": spec}},
		{"template.yaml", "Deployment|StatefulSet|DaemonSet|ReplicaSet|Job", "Deployment", "apps/v1", map[string]any{"spec": map[string]any{"template": template}}},
		{"cronjob.yaml", "CronJob", "CronJob", "batch/v1",
			map[string]any{"spec": map[string]any{"jobTemplate": map[string]any{"spec": map[string]any{"template": template}}}}},
	} {
		p.body["apiVersion"], p.body["kind"] = p.apiVersion, p.first
		if p.body["metadata"] == nil {
			p.body["metadata"] = map[string]any{}
		}
		p.body["metadata"].(map[string]any)["name"] = "any"
		if files[p.file], err = yaml.Marshal(p.body); err != nil {
			return nil, err
		}
		fmt.Fprintf(kustomization, "  - path: %s\n    target:\n      kind: %s\n      labelSelector: %s=%s\n", p.file, p.kinds, Label, Envoy)
	}
	files["kustomization.yaml"] = kustomization.Bytes()
	return files, nil
}
