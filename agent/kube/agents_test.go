package kube

import (
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
)

const agentsNamespace = "fingerpost"

// peerKey returns the fingerprint of key i.
func peerKey(i int) string { return fmt.Sprintf("%s%064x", "sha256:", i) }

// agentPodOf returns the pod of agent i, on the node.
func agentPodOf(i int, node string) *corev1.Pod {
	pod := podtest.ServingPod(fmt.Sprintf("fingerpost-%d", i), fmt.Sprintf("uid-%d", i), "192.0.2.1")
	pod.Namespace, pod.Spec.NodeName, pod.Spec.HostNetwork = agentsNamespace, node, true
	pod.CreationTimestamp = metav1.NewTime(time.Unix(int64(1e9+i), 0))
	pod.Annotations = map[string]string{PeerAnnotation: FormatPeer(9642, peerKey(i))}
	return pod
}

func unready(pod *corev1.Pod) *corev1.Pod {
	pod = pod.DeepCopy()
	for i := range pod.Status.Conditions { // the node controller would change only Ready
		pod.Status.Conditions[i].Status = corev1.ConditionFalse
	}
	return pod
}

func terminating(pod *corev1.Pod) *corev1.Pod {
	pod = pod.DeepCopy()
	pod.DeletionTimestamp = &metav1.Time{Time: time.Unix(2e9, 0)}
	return pod
}

// agentStore updates the agents as Store does.
type agentStore struct {
	agents *Agents
	pods   map[string]*podrecord.Pod
}

func newAgentStore() (*agentStore, *Agents) {
	agents := newAgents(agentsNamespace)
	return &agentStore{agents, map[string]*podrecord.Pod{}}, agents
}

func (s *agentStore) upsert(pod *corev1.Pod) {
	r := podrecord.Convert(pod)
	s.agents.update(s.pods[r.String()], r)
	s.pods[r.String()] = r
}

func (s *agentStore) remove(pod *corev1.Pod) {
	name := pod.Namespace + "/" + pod.Name
	s.agents.update(s.pods[name], nil)
	delete(s.pods, name)
}

// describeAgents returns the UIDs and states, in order.
func describeAgents(pods []AgentPod) string {
	var words []string
	for _, p := range pods {
		words = append(words, p.UID+" "+p.State.String())
	}
	return strings.Join(words, ", ")
}

// A later release may append data after the key. The store keeps only a prefix of the annotation.
func TestPeerAnnotationOfALaterRelease(t *testing.T) {
	s, agents := newAgentStore()
	for i, port := range []string{"9642", "65535"} {
		pod := agentPodOf(i, "n1")
		pod.Annotations[PeerAnnotation] = port + " " + peerKey(i) + " version=2 more"
		s.upsert(pod)
		if pods := agents.TakeChanges()["n1"]; len(pods) != i+1 || pods[i].Key != peerKey(i) {
			t.Errorf("agents %+v", pods)
		}
	}
}

// During a rollout a node has two agents, and is reached at the one that has the port.
func TestNodeWithTwoAgentsIsReachedAtTheOneThatHasThePort(t *testing.T) {
	s, agents := newAgentStore()
	old, next := agentPodOf(1, "n1"), agentPodOf(2, "n1")
	for _, step := range []struct {
		pod  *corev1.Pod
		want string
	}{
		{old, "uid-1 ready"},
		{unready(next), "uid-1 ready, uid-2 starting"},
		{next, "uid-1 ready, uid-2 ready"},
		{terminating(old), "uid-2 ready, uid-1 leaving"},
		{terminating(unready(old)), "uid-2 ready"},
		{unready(next), "uid-2 starting"},
	} {
		s.upsert(step.pod)
		if got := describeAgents(agents.TakeChanges()["n1"]); got != step.want {
			t.Errorf("%s, want %s", got, step.want)
		}
	}
	s.remove(next)
	if pods, told := agents.TakeChanges()["n1"]; !told || len(pods) != 0 || len(agents.Nodes()) != 0 {
		t.Errorf("%v %v after the last agent went", pods, told)
	}
}

func TestEndedPodIsNoAgent(t *testing.T) {
	for name, end := range map[string]func(*corev1.Pod){
		"failed":     func(p *corev1.Pod) { p.Status.Phase = corev1.PodFailed },
		"succeeded":  func(p *corev1.Pod) { p.Status.Phase = corev1.PodSucceeded },
		"no node":    func(p *corev1.Pod) { p.Spec.NodeName = "" },
		"no address": func(p *corev1.Pod) { p.Status.PodIP, p.Status.PodIPs = "", nil },
		"bad":        func(p *corev1.Pod) { p.Annotations[PeerAnnotation] = "9642 sha256:" },
		"namespace":  func(p *corev1.Pod) { p.Namespace = "prod" },
		"none":       func(p *corev1.Pod) { delete(p.Annotations, PeerAnnotation) },
	} {
		t.Run(name, func(t *testing.T) {
			s, agents := newAgentStore()
			pod := agentPodOf(1, "n1")
			if name != "namespace" {
				s.upsert(pod)
				if agents.TakeChanges()["n1"] == nil {
					t.Fatal("it was none before")
				}
			}
			end(pod)
			s.upsert(pod)
			if nodes := agents.Nodes(); len(nodes) != 0 {
				t.Errorf("%v have an agent", nodes)
			}
		})
	}
}

// Pod status is updated often. With thousands of agents, that must not wake the others.
func TestHeartbeatOfAnAgentsPodIsNoChange(t *testing.T) {
	s, agents := newAgentStore()
	pod := agentPodOf(1, "n1")
	s.upsert(pod)
	<-agents.Changed()
	agents.TakeChanges()
	for i := range 3 {
		pod.Annotations["other"] = fmt.Sprint(i)
		pod.Status.Conditions[0].LastProbeTime = metav1.NewTime(time.Unix(int64(i), 0))
		pod.Status.ContainerStatuses = []corev1.ContainerStatus{{ImageID: fmt.Sprint("@sha256:", i)}}
		s.upsert(pod)
		s.upsert(podtest.ServingPod("a", "ua", fmt.Sprint("192.0.2.", i)))
	}
	select {
	case <-agents.Changed():
		t.Errorf("told of %v", agents.TakeChanges())
	default:
	}
}

// After any sequence of changes, both Agents and a reader of its changes match the pods.
func TestAgentsMatchThePodsAfterRandomHistories(t *testing.T) {
	for seed := range uint64(300) {
		r := testseed.Rand(seed, 1)
		s, agents := newAgentStore()
		taken := map[string][]AgentPod{}
		take := func() {
			for node, pods := range agents.TakeChanges() {
				if len(pods) == 0 {
					delete(taken, node)
				} else {
					taken[node] = pods
				}
			}
		}
		for range 60 {
			pod := agentPodOf(r.IntN(6), fmt.Sprint("n", r.IntN(3)))
			pod.UID += pod.UID[:r.IntN(2)] // or another of the same name
			switch r.IntN(7) {
			case 0:
				pod = unready(pod)
			case 1:
				pod = terminating(pod)
			case 2:
				pod = terminating(unready(pod))
			case 3:
				pod.Status.Phase = corev1.PodFailed
			case 4:
				delete(pod.Annotations, PeerAnnotation)
			case 5:
				pod.Annotations[PeerAnnotation] = FormatPeer(9000+uint16(r.IntN(2)), peerKey(r.IntN(2)))
			}
			switch r.IntN(5) {
			case 0:
				s.remove(pod)
			default:
				s.upsert(pod)
			}
			if r.IntN(3) == 0 {
				take()
			}
		}
		take()
		want := map[string][]AgentPod{}
		for _, r := range s.pods {
			if p, ok := agents.agentPod(r); ok {
				want[p.Node] = append(want[p.Node], p)
			}
		}
		for _, pods := range want {
			slices.SortFunc(pods, AgentPod.compare)
		}
		if !reflect.DeepEqual(taken, want) {
			t.Fatalf("seed %d: taken %v, want %v", seed, taken, want)
		}
		if nodes := slices.Sorted(maps.Keys(want)); !slices.Equal(agents.Nodes(), nodes) {
			t.Fatalf("seed %d: nodes %v, want %v", seed, agents.Nodes(), nodes)
		}
	}
}

func TestAgentAnswersAtItsPrimaryAddressAndPort(t *testing.T) {
	s, agents := newAgentStore()
	pod := agentPodOf(1, "n1")
	pod.Labels = map[string]string{"topology.kubernetes.io/zone": "z1"}
	pod.Status.PodIP, pod.Status.PodIPs = "2001:db8::1", []corev1.PodIP{{IP: "2001:db8::1"}, {IP: "192.0.2.1"}}
	s.upsert(pod)
	want := AgentPod{
		Name: pod.Name, UID: "uid-1", Node: "n1", Zone: "z1", Created: time.Unix(1e9+1, 0).UTC(),
		At: netip.MustParseAddrPort("[2001:db8::1]:9642"), Key: peerKey(1),
	}
	if got := agents.TakeChanges()["n1"]; len(got) != 1 || got[0] != want {
		t.Errorf("%+v, want %+v", got, want)
	}
}
