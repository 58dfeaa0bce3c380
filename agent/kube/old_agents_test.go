package kube

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
)

// tunnelServer returns a pod with a version 5 sidecar. Its UID is the name of its node.
func tunnelServer(node string) *Record {
	pod := podtest.ServingPod("db-"+node, node, "10.0.0."+node[1:])
	pod.Spec.NodeName, pod.Spec.Containers = node, []corev1.Container{{Ports: []corev1.ContainerPort{
		{ContainerPort: 5432}, {ContainerPort: 53, Protocol: corev1.ProtocolUDP},
		{Name: mtls.PortName, ContainerPort: mtls.Port},
		{Name: redirection.TunnelPortName, ContainerPort: redirection.TunnelPort},
	}, Args: []string{`{"fingerpost.dev/shape":"5"}`}}}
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
	const none, connect, raw = podrecord.NoTunnels, podrecord.ConnectTunnels, podrecord.RawTunnels
	var s *Store
	serves := func(version string) func(*corev1.Pod) {
		return func(p *corev1.Pod) { p.Annotations[annotations.BootstrapVersion] = version }
	}
	previous, current := serves("4"), serves("5")
	aged := func(p *corev1.Pod) { p.CreationTimestamp.Time = time.Now().Add(-time.Hour) }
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
		accepts podrecord.TunnelSupport
	}
	after := func(accepts podrecord.TunnelSupport, do ...func()) step { return step{do, accepts} }
	for name, steps := range map[string][]step{
		"upgrade with a surge": {
			after(none, put(1), wait),
			after(none, func() { s.Upsert(tunnelServer("n1")) }),
			after(none, put(2, current), wait),
			after(none, put(1, deleted, unready), wait),
			after(none, remove(1), almostWait),
			after(raw, wait),
		},
		"upgrade in place": {
			after(none, put(1), remove(1), wait),
			after(none, put(2, current, unready), wait),
			after(none, put(2, current), almostWait),
			after(none, put(2, current, unready), wait),
			after(raw, put(2, current), wait),
		},
		"the old agent has failed": {after(raw, put(1), put(1, failed), put(2, current), wait)},
		"rollback": {
			after(raw, put(1, current, aged)),
			after(none, put(2, pending), wait),
		},
		"a new agent is replaced": {
			after(raw, restartWith(string(podrecord.Encode(nil))), put(1, current, unready)),
			after(raw, remove(1), put(2, current, unready)),
		},
		"the old agent is gone before the first list": {
			after(none, restartWith("pods 4\n"), wait, put(1, current, unready), wait),
			after(raw, put(1, current), wait),
			after(raw, put(1, current, unready)),
			after(raw, func() { time.Sleep(batchTime) }, remove(1), put(2, current, unready)),
		},
		"upgrade from v0.3.0": {
			after(connect, put(1, previous, aged), wait),
			after(connect, put(2, current), wait),
			after(connect, remove(1), almostWait),
			after(raw, wait),
		},
		"two upgrades": {
			after(connect, put(1), put(2, previous), remove(1), wait),
			after(raw, remove(2), put(3, current), wait),
		},
		"a rollback to v0.3.0 interrupts the wait": {
			after(none, put(1), remove(1), put(2, current), almostWait, put(3, previous), almostWait),
			after(connect, wait, wait),
		},
		"the agent is annotated for a rollback": {
			after(raw, put(1, current, aged)),
			after(connect, put(1, previous, aged)),
			after(connect, remove(1), wait),
			after(connect, put(2, previous), wait),
		},
		"v0.3.0 is gone before the first list": {
			after(connect, restartWith("pods 8\n"), put(1, current, aged), almostWait),
			after(raw, wait),
		},
		"no checkpoint shows the previous release": {
			after(connect, restartWith(""), put(1, current, aged, unready), wait),
			after(raw, put(1, current, aged), wait),
			after(connect, remove(1), put(2, current)),
		},
		"a later release":         {after(raw, put(1, serves("6"), aged))},
		"an invalid version":      {after(connect, put(1, serves("five"), aged), wait)},
		"a tenant uses the label": {after(raw, put(1, func(p *corev1.Pod) { p.Namespace = "shop" }))},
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
					pod := dir.Pod("n1")
					if pod.AcceptsTunnels != (step.accepts >= connect) || pod.AcceptsRawTunnels != (step.accepts == raw) {
						t.Errorf("step %d: the pod accepts tunnels: %t, raw tunnels: %t, want level %d",
							i, pod.AcceptsTunnels, pod.AcceptsRawTunnels, step.accepts)
					}
					if !dir.Pod("n2").AcceptsRawTunnels {
						t.Errorf("step %d: the pod on another node accepts no raw tunnels", i)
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

func TestPodsOfAnOlderFormatAreListedAgain(t *testing.T) {
	c := &Cluster{}
	for format, want := range map[string]bool{"pods 8\n": false, "pods 9\n": true} {
		saved := nodecache.SavedPods{Line: c.checkpointLine("id"), Version: 1, Data: []byte(format)}
		if got := c.isReadable(saved); got != want {
			t.Errorf("%q is resumed: %t, want %t", format, got, want)
		}
	}
}
