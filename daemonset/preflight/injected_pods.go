package preflight

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

// diagnoseInjected returns the problems of an injected pod that no agent can report, because the pod's client never
// connects to one.
func (c *cluster) diagnoseInjected(p *corev1.Pod) (problems []diagnosis.Problem) {
	subject := diagnosis.Subject{Namespace: p.Namespace, Pod: p.Name}
	if manager := newManagedPod(p).manager; manager.Kind != "" {
		subject.Workload = manager.String()
	}
	if slices.Contains(c.nodes.excluded, p.Spec.NodeName) {
		problems = append(problems, diagnosis.AgentUnreachable.
			Raise("the pod is injected, but its node %s has no agent", p.Spec.NodeName).For(subject).
			Advising("include the node in the Helm values agent.nodeSelector, agent.affinity and agent.tolerations, "+
				"or schedule the pod elsewhere"))
	}
	if slices.ContainsFunc(p.Spec.Containers, lacksXDSBootstrap) {
		problems = append(problems, diagnosis.TargetUnknown.
			Raise("a container has an xds:/// target, but no xDS bootstrap, because the pod has the label %s=%s",
				injection.Label, p.Labels[injection.Label]).For(subject).
			Advising("remove xds:/// from the target to use the sidecar, or set the label to "+injection.GRPC))
	}
	return problems
}

// lacksXDSBootstrap reports whether a container's arguments or variables have a proxyless target, and nothing that could
// be a bootstrap. Java also reads that from a system property.
func lacksXDSBootstrap(container corev1.Container) bool {
	words := slices.Concat(container.Command, container.Args)
	for _, v := range container.Env {
		words = append(words, v.Name, v.Value)
	}
	text := strings.ToLower(strings.Join(words, " "))
	hasBootstrap := strings.Contains(text, "xds_bootstrap") || strings.Contains(text, "xds.bootstrap")
	return strings.Contains(text, "xds:///") && !hasBootstrap && len(container.EnvFrom) == 0
}
