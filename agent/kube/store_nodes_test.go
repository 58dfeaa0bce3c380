package kube_test

import (
	"fmt"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
)

func TestNodesOfANamespaceHaveUnfinishedPods(t *testing.T) {
	s := kube.NewStore(nodecache.New(nodecache.Options{}), nil)
	for i, p := range []struct {
		namespace, node string
		phase           corev1.PodPhase
	}{
		{"prod", "b", corev1.PodRunning},
		{"prod", "a", corev1.PodRunning},
		{"prod", "b", corev1.PodRunning},
		{"prod", "", corev1.PodPending},
		{"prod", "c", corev1.PodSucceeded},
		{"prod", "d", corev1.PodFailed},
		{"other", "e", corev1.PodRunning},
	} {
		pod := podtest.ServingPod(fmt.Sprint("pod-", i), fmt.Sprint("uid-", i), fmt.Sprint("192.0.2.", i+1))
		pod.Namespace, pod.Spec.NodeName, pod.Status.Phase = p.namespace, p.node, p.phase
		s.Upsert(kube.Convert(pod))
	}
	if got, want := s.NodesOf("prod"), []string{"a", "b"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAgentCoverageListsOnlyNodesThatNeedAnAgent(t *testing.T) {
	s := kube.NewStore(nodecache.New(nodecache.Options{}), nil)
	s.SetLocalNode("local")
	s.SetAgentNamespace("fingerpost")
	add := func(node string, edits ...func(*corev1.Pod)) {
		i := s.Len() + 1
		pod := podtest.ServingPod(fmt.Sprint("pod-", i), fmt.Sprint("uid-", i), fmt.Sprint("192.0.2.", i))
		pod.Spec.NodeName = node
		for _, edit := range edits {
			edit(pod)
		}
		s.Upsert(kube.Convert(pod))
	}
	agent := func(p *corev1.Pod) {
		p.Namespace, p.Labels = "fingerpost", map[string]string{"app.kubernetes.io/name": "fingerpost"}
	}
	strict := func(p *corev1.Pod) {
		p.Labels = map[string]string{mtls.Label: mtls.Strict}
		p.Spec.InitContainers = []corev1.Container{{
			RestartPolicy: new(corev1.ContainerRestartPolicyAlways),
			Ports:         []corev1.ContainerPort{{Name: mtls.PortName, ContainerPort: mtls.Port}},
		}}
	}
	pending := func(p *corev1.Pod) { p.Status = corev1.PodStatus{Phase: corev1.PodPending} }
	add("tainted", strict)
	if _, uncovered := s.AgentCoverage(); uncovered != nil {
		t.Errorf("got %q without any agent pod, want none", uncovered)
	}
	add("surge", agent)
	add("surge", agent, pending)
	add("surge", strict)
	add("typo", agent, pending)
	add("windows")
	add("finished", strict, func(p *corev1.Pod) { p.Status.Phase = corev1.PodSucceeded })
	if got, want := fmt.Sprint(s.AgentCoverage()), "[local surge] [tainted typo]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
