//go:build integration

package diagnosis_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/test/harness"
)

func (c *installation) apply(manifests string) {
	c.t.Helper()
	runShell(c.t, c.APIServer, "kubectl apply -f - <<'END'\n---\n"+manifests+"\nEND")
}

func policyThatRequiresLimits(t *testing.T) *scene {
	c := install(t)
	runShell(t, c.APIServer, "kubectl label namespace shop "+injection.Label+"="+injection.Envoy)
	const annotation = "fingerpost.dev/sidecar-memory-limit=512Mi"
	return &scene{
		target: c.target(),
		cause: func() {
			c.apply(`
{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {name: limits}, spec: {
  matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]},
  validations: [{
    expression: "object.spec.?initContainers.orValue([]).all(c, c.?resources.limits.memory.hasValue())",
    message: init containers need a memory limit}]}}
---
{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicyBinding, metadata: {name: limits},
  spec: {policyName: limits, validationActions: [Deny]}}`)
		},
		says:   []string{"namespace shop", "init containers need a memory limit", annotation},
		omits:  []string{"restart"},
		remedy: func() { runShell(t, c.APIServer, "kubectl annotate namespace shop "+annotation) },
	}
}

func sidecarWithoutImage(t *testing.T) *scene {
	c := install(t)
	pod := newWebPod(injectLabel)
	pod.Annotations = map[string]string{"fingerpost.dev/sidecar-image": "registry.example/missing:v1"}
	starting := newWebPod(injectLabel)
	starting.Name = "starting"
	wait := func(p *corev1.Pod, reason string) {
		c.SetStatus(t, p.Namespace, p.Name, func(s *corev1.PodStatus) {
			state := corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason}}
			s.InitContainerStatuses = []corev1.ContainerStatus{{Name: injection.Container, State: state}}
		})
	}
	wait(c.CreatePod(t, starting), "PodInitializing")
	return &scene{
		target: c.target(),
		cause:  func() { wait(c.CreatePod(t, pod), "ImagePullBackOff") },
		says:   []string{"shop/web", "ImagePullBackOff", "registry.example/missing:v1", "fingerpost.dev/sidecar-image"},
		spares: []string{"starting"},
		remedy: func() { c.recreate(newWebPod(injectLabel)) },
	}
}

// routeTo applies a route whose parent or backend is the Service canary, which does not exist yet.
func routeTo(parent, backend string) func(*testing.T) *scene {
	return func(t *testing.T) *scene {
		c := install(t)
		c.InstallCRDs(t, harness.GatewayCRDs(t)...)
		const createService = "kubectl -n shop create service clusterip --tcp=80 "
		runShell(t, c.APIServer, createService+"cart")
		return &scene{
			target: c.target(),
			cause: func() {
				c.apply(`{apiVersion: gateway.networking.k8s.io/v1, kind: GRPCRoute, metadata: {name: split, namespace: shop}, spec: {
  parentRefs: [{group: "", kind: Service, name: ` + parent + `}], rules: [{backendRefs: [{name: ` + backend + `, port: 80}]}]}}`)
			},
			says:   []string{"shop/GRPCRoute/split", "Service shop/canary not found"},
			remedy: func() { runShell(t, c.APIServer, createService+"canary") },
		}
	}
}
