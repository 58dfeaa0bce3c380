package kube

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent/internal/podrecord"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/podtest"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
)

// tunnelServer returns a pod with a version 4 sidecar. Its UID is the name of its node.
func tunnelServer(node string) *Record {
	pod := podtest.ServingPod("db-"+node, node, "10.0.0."+node[1:])
	pod.Spec.NodeName, pod.Spec.Containers = node, []corev1.Container{{Ports: []corev1.ContainerPort{
		{ContainerPort: 5432}, {ContainerPort: 53, Protocol: corev1.ProtocolUDP},
		{Name: mtls.PortName, ContainerPort: mtls.Port},
		{Name: redirection.TunnelPortName, ContainerPort: redirection.TunnelPort},
	}}}
	return (*Record)(podrecord.Convert(pod))
}

// labeledAgent returns the Ready pod of a v0.2.0 agent that is created now, after the edits.
func labeledAgent(i int, node string, edits ...func(*corev1.Pod)) *Record {
	pod := agentPodOf(i, node)
	pod.Labels, pod.CreationTimestamp = map[string]string{"app.kubernetes.io/name": "fingerpost"}, metav1.Now()
	for _, edit := range edits {
		edit(pod)
	}
	return (*Record)(podrecord.Convert(pod))
}

func TestPodsAcceptNoTunnelsUntilANewAgentHasConfiguredTheirSidecars(t *testing.T) {
	var s *Store
	current := func(p *corev1.Pod) { p.Annotations[annotations.BootstrapVersion] = "4" }
	unready := func(p *corev1.Pod) { p.Status.Conditions = nil }
	pending := func(p *corev1.Pod) { p.Status = corev1.PodStatus{Phase: corev1.PodPending} }
	failed := func(p *corev1.Pod) { p.Status.Phase = corev1.PodFailed }
	deleted := func(p *corev1.Pod) { p.DeletionTimestamp = &p.CreationTimestamp }
	put := func(i int, edits ...func(*corev1.Pod)) func() {
		return func() { s.Upsert(labeledAgent(i, "n1", edits...)) }
	}
	remove := func(i int) func() { return func() { s.Remove(agentsNamespace, fmt.Sprint("fingerpost-", i)) } }
	wait := func() { time.Sleep(sidecarUpdateTime) }
	almostWait := func() { time.Sleep(sidecarUpdateTime - time.Second) }
	restartWith := func(format string) func() {
		return func() { (&Cluster{store: s}).Resume(nodecache.SavedPods{Data: []byte(format)}) }
	}
	type step struct {
		do      []func()
		accepts bool
	}
	after := func(accepts bool, do ...func()) step { return step{do, accepts} }
	for name, steps := range map[string][]step{
		"upgrade with a surge": {
			after(false, put(1), wait),
			after(false, func() { s.Upsert(tunnelServer("n1")) }),
			after(false, put(2, current), wait),
			after(false, put(1, deleted, unready), wait),
			after(false, remove(1), almostWait),
			after(true, wait),
		},
		"upgrade in place": {
			after(false, put(1), remove(1), wait),
			after(false, put(2, current, unready), wait),
			after(false, put(2, current), almostWait),
			after(false, put(2, current, unready), wait),
			after(true, put(2, current), wait),
		},
		"the old agent has failed": {after(true, put(1), put(1, failed), put(2, current), wait)},
		"rollback": {
			after(true, put(1, current)),
			after(false, put(2, pending), wait),
		},
		"a new agent is replaced": {
			after(true, restartWith(string(podrecord.Encode(nil))), put(1, current, unready)),
			after(true, remove(1), put(2, current, unready)),
		},
		"the old agent is gone before the first list": {
			after(false, restartWith("pods 4\n"), wait, put(1, current, unready), wait),
			after(true, put(1, current), wait),
			after(true, put(1, current, unready)),
			after(true, func() { time.Sleep(batchTime) }, remove(1), put(2, current, unready)),
		},
		"a tenant uses the label": {after(true, put(1, func(p *corev1.Pod) { p.Namespace = "shop" }))},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := nodecache.New(nodecache.Options{})
				s = NewStore(dir, nil)
				s.SetAgentNamespace(agentsNamespace)
				s.UpsertAll([]*Record{tunnelServer("n1"), tunnelServer("n2")})
				for i, step := range steps {
					for _, do := range step.do {
						do()
					}
					synctest.Wait()
					if got := dir.Pod("n1").AcceptsTunnels; got != step.accepts || !dir.Pod("n2").AcceptsTunnels {
						t.Errorf("step %d: the pod accepts tunnels: %t, want %t; on another node: %t",
							i, got, step.accepts, dir.Pod("n2").AcceptsTunnels)
					}
				}
			})
		})
	}
}

func TestFirstListMarksThePodsBeforeAndAfterAnOldAgent(t *testing.T) {
	dir := nodecache.New(nodecache.Options{})
	s := NewStore(dir, nil)
	s.SetAgentNamespace(agentsNamespace)
	s.UpsertAll([]*Record{tunnelServer("n1"), labeledAgent(1, "n1"), labeledAgent(2, "n2"), tunnelServer("n2")})
	for _, node := range []string{"n1", "n2"} {
		if pod, _ := dir.PodView(node); pod.AcceptsTunnels || fmt.Sprint(pod.TunnelPorts()) != "[5432]" {
			t.Errorf("%s: accepts tunnels: %t, on ports %v", node, pod.AcceptsTunnels, pod.TunnelPorts())
		}
	}
}
