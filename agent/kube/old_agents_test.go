package kube

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent/internal/podrecord"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/podtest"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
)

func TestPodsAcceptNoTunnelsWhileTheirNodeHasAnOldAgent(t *testing.T) {
	dir := nodecache.New(nodecache.Options{})
	s := NewStore(dir, nil)
	s.SetAgentNamespace(agentsNamespace)
	record := func(pod *corev1.Pod) *Record { return (*Record)(podrecord.Convert(pod)) }
	server := func(node string) *Record {
		pod := podtest.ServingPod("db-"+node, node, "10.0.0."+node[1:])
		pod.Spec.NodeName, pod.Spec.Containers = node, []corev1.Container{{Ports: []corev1.ContainerPort{
			{ContainerPort: 5432}, {ContainerPort: 53, Protocol: corev1.ProtocolUDP},
			{Name: mtls.PortName, ContainerPort: mtls.Port},
			{Name: redirection.TunnelPortName, ContainerPort: redirection.TunnelPort},
		}}}
		return record(pod)
	}
	agent := func(i int, node string, edit func(*corev1.Pod)) *Record {
		pod := agentPodOf(i, node)
		pod.Labels = map[string]string{"app.kubernetes.io/name": "fingerpost"}
		edit(pod)
		return record(pod)
	}
	old := func(*corev1.Pod) {}
	current := func(p *corev1.Pod) { p.Annotations[annotations.BootstrapVersion] = "4" }
	for _, step := range []struct {
		what string
		do   func()
		want string // for n1 and n2
	}{
		{"first list", func() { s.UpsertAll([]*Record{server("n1"), agent(1, "n1", old), server("n2")}) }, "false true"},
		{"the pod changes", func() { s.Upsert(server("n1")) }, "false true"},
		{"a new agent starts", func() { s.Upsert(agent(2, "n1", current)) }, "false true"},
		{"the old agent is deleted", func() { s.Remove(agentsNamespace, "fingerpost-1") }, "true true"},
		{"a tenant uses the label", func() {
			s.Upsert(agent(3, "n2", func(p *corev1.Pod) { p.Namespace = "shop" }))
		}, "true true"},
		{"rollback", func() { s.Upsert(agent(4, "n2", old)) }, "true false"},
		{"the old agent fails", func() {
			s.Upsert(agent(4, "n2", func(p *corev1.Pod) { p.Status.Phase = corev1.PodFailed }))
		}, "true true"},
	} {
		step.do()
		if got := fmt.Sprint(dir.Pod("n1").AcceptsTunnels, dir.Pod("n2").AcceptsTunnels); got != step.want {
			t.Errorf("%s: the pods accept tunnels: %s, want %s", step.what, got, step.want)
		}
	}
	if pod, _ := dir.PodView("n1"); fmt.Sprint(pod.TunnelPorts()) != "[5432]" {
		t.Errorf("the tunnel ports are %v", pod.TunnelPorts())
	}
}
