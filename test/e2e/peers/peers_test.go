//go:build integration

package peers_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/agent/peer"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// fleet is a cluster with an agent on some of its nodes.
type fleet struct {
	*testbed.Cluster
	config string // kubeconfig
	agents map[string]*nodeAgent
	owners map[string]*fleetOwner
}

// nodeAgent is the agent of a node, and its pod.
type nodeAgent struct {
	*testbed.Agent
	pod *corev1.Pod
	at  netip.AddrPort // of the peer listener
}

// fleetOwner is an owner with pods on several nodes, each with its own server.
type fleetOwner struct {
	pods     map[string]*corev1.Pod // by node
	collects atomic.Int32           // reflection streams to all its pods
	lastNode atomic.Pointer[string] // the node of the pod that was queried last
	release  chan struct{}          // reflection blocks until it is closed; nil means no blocking
}

func newFleet(t *testing.T) *fleet {
	c := testbed.NewClusterIn(t, harness.StartAPIServer(t))
	return &fleet{Cluster: c, config: c.AgentKubeconfig(), agents: map[string]*nodeAgent{}, owners: map[string]*fleetOwner{}}
}

// startAgent starts a node's agent in its own pod.
func (f *fleet) startAgent(node string, args ...string) *nodeAgent {
	f.T.Helper()
	return f.startAgentProgram(testbed.Program, node, args...)
}

// startAgentProgram starts a node's agent with the binary of another release.
func (f *fleet) startAgentProgram(program, node string, args ...string) *nodeAgent {
	f.T.Helper()
	return f.startAgentIn(f.createAgentPod(node), program, args...)
}

// createAgentPod creates a Ready pod in the namespace of the agents.
func (f *fleet) createAgentPod(node string, owners ...metav1.OwnerReference) *corev1.Pod {
	f.T.Helper()
	pod := podtest.New("fingerpost", "fingerpost-", podtest.OnNode(node), podtest.HostNetwork)
	pod.OwnerReferences = owners
	return f.SetReady(f.T, f.CreatePod(f.T, pod), true, testbed.NextAddr())
}

// startAgentIn starts the agent of a pod.
func (f *fleet) startAgentIn(pod *corev1.Pod, program string, args ...string) *nodeAgent {
	f.T.Helper()
	node, addr := pod.Spec.NodeName, netip.AddrPortFrom(netip.MustParseAddr(pod.Status.PodIP), uint16(harness.FreePort(f.T)))
	site := testbed.NewNode(f.T)
	args = append([]string{"--source", "kube", "--kubeconfig", f.config, "--node-name", node, "--peer-address", addr.String()}, args...)
	cmd := exec.Command(program, site.AgentArgs(args...)...)
	cmd.Env = append(os.Environ(), "POD_NAME="+pod.Name, "POD_NAMESPACE=fingerpost")
	a := &nodeAgent{Agent: site.StartAgentCommand(f.T, cmd), pod: pod, at: addr}
	f.agents[node] = a
	return a
}

// removeAgent stops or kills the agent of a node, and removes its pod.
func (f *fleet) removeAgent(node string, kill bool) {
	f.T.Helper()
	a := f.agents[node]
	delete(f.agents, node)
	if kill {
		a.Kill()
	} else {
		a.Stop()
	}
	f.Remove(f.T, a.pod)
}

// serve creates an owner with a pod on each node. If held is true, reflection blocks until the owner's release is
// closed.
func (f *fleet) serve(name, service string, held bool, nodes ...string) *fleetOwner {
	f.T.Helper()
	o := &fleetOwner{pods: map[string]*corev1.Pod{}}
	if held {
		o.release = make(chan struct{})
	}
	f.owners[service] = o
	port := 0
	for _, node := range nodes {
		count := grpc.StreamInterceptor(func(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
			if strings.Contains(info.FullMethod, "ServerReflection") {
				o.collects.Add(1)
				o.lastNode.Store(&node)
				if o.release != nil {
					select {
					case <-o.release:
					case <-stream.Context().Done():
						return stream.Context().Err()
					}
				}
			}
			return handler(srv, stream)
		})
		s := testbed.StartServer(f.T, name, port, []string{service}, count)
		port = s.Port()
		p := testbed.NewPod(fmt.Sprintf("%s-1-%s", name, node), "", port)
		p.Spec.NodeName = node
		o.pods[node] = f.Create(p, s.IP())
	}
	return o
}

// waitAgreed waits until every agent serves the endpoints of all owners, as the API server has
// them.
func (f *fleet) waitAgreed() {
	f.T.Helper()
	var want []string
	for service, o := range f.owners {
		var at []string
		for _, p := range o.pods {
			at = append(at, fmt.Sprintf("%s:%d", p.Status.PodIP, p.Spec.Containers[0].Ports[0].ContainerPort))
		}
		slices.Sort(at)
		want = append(want, fmt.Sprintf("%s at %v", service, at))
	}
	slices.Sort(want)
	for node, a := range f.agents {
		a.WaitLive()
		rig.Eventually(f.T, testbed.Timeout, func() error {
			var got []string
			for _, s := range a.Services() {
				var at []string
				for _, e := range s.Endpoints {
					if e.State == "serving" {
						at = append(at, e.Address)
					}
				}
				slices.Sort(at)
				got = append(got, fmt.Sprintf("%s at %v", s.Name, at))
			}
			slices.Sort(got)
			if !slices.Equal(got, want) {
				return fmt.Errorf("the agent of %s serves\n%s\nwant\n%s\nstatus %v\npeers %s", node, strings.Join(got, "\n"), strings.Join(want, "\n"), a.Status().Parts, a.Run("diagnostics", "peers"))
			}
			return nil
		})
	}
}

// checkCollects checks how often all agents together have collected each owner.
func (f *fleet) checkCollects(want int32) {
	f.T.Helper()
	for service, o := range f.owners {
		if n := o.collects.Load(); n != want {
			f.T.Errorf("the owner of %s was collected %d times, want %d", service, n, want)
		}
	}
}

func (a *nodeAgent) peers() []agent.PeerView {
	var peers []agent.PeerView
	out := a.Run("diagnostics", "peers", "-o", "json")
	if err := json.Unmarshal([]byte(out), &peers); err != nil {
		a.T.Fatalf("fingerpost diagnostics peers: %v in %s", err, out)
	}
	return peers
}

var fleetNodes = []string{"node-1", "node-2", "node-3"}

func TestThreeAgentsCollectEachOwnerOnce(t *testing.T) {
	f := newFleet(t)
	for i := range 6 {
		f.serve(fmt.Sprintf("web%d", i), fmt.Sprintf("shop.S%d", i), false, fleetNodes...)
	}
	for _, node := range fleetNodes {
		f.startAgent(node)
	}
	f.waitAgreed()
	f.checkCollects(1)
	self := map[string]int{}
	for node, a := range f.agents {
		a.WaitReady()
		for _, o := range a.Owners() {
			if o.Namespace != f.NS {
				continue
			}
			switch o.Origin {
			case "self":
				self[o.Key]++
			case "peer":
				if out := a.Run("explain", "pod", "-o", "wide", o.Pods[0]); !strings.Contains(out, "by the peer agent") || !strings.Contains(out, "node-") {
					t.Errorf("explain says\n%s", out)
				}
			default:
				t.Errorf("the agent of %s knows %s by %q", node, o.Key, o.Origin)
			}
		}
		if s := a.Status().Parts["peers"]; s != "on" {
			t.Errorf("the part peers of the agent of %s is %s", node, s)
		}
		if peers := a.peers(); len(peers) != 3 {
			t.Errorf("the agent of %s has peers %+v", node, peers)
		}
	}
	for key, n := range self {
		if n != 1 {
			t.Errorf("%d agents have collected %s", n, key)
		}
	}
	if len(self) != 6 {
		t.Errorf("%d owners were collected, want 6", len(self))
	}

	// A later owner is collected once, too. If the agent that collected it goes, no other agent
	// collects it again.
	late := f.serve("late", "shop.Late", false, fleetNodes...)
	f.waitAgreed()
	f.checkCollects(1)
	f.removeAgent(*late.lastNode.Load(), true)
	f.serve("later", "shop.Later", false, fleetNodes...)
	f.waitAgreed()
	f.checkCollects(1)
}

// If an agent dies during a collection, exactly one other agent collects the owner.
func TestOwnerIsCollectedAgainWhenTheCollectingAgentDies(t *testing.T) {
	f := newFleet(t)
	for _, node := range fleetNodes {
		f.startAgent(node)
	}
	for _, a := range f.agents {
		a.WaitReady()
		rig.Eventually(t, testbed.Timeout, func() error {
			if peers := a.peers(); len(peers) != 3 {
				return fmt.Errorf("peers %+v", peers)
			}
			return nil
		})
	}
	o := f.serve("web", "shop.Held", true, fleetNodes...)
	waitCollects := func(n int32) {
		t.Helper()
		rig.Eventually(t, testbed.Timeout, func() error {
			if got := o.collects.Load(); got != n {
				return fmt.Errorf("%d collects, want %d", got, n)
			}
			return nil
		})
	}
	waitCollects(1)
	f.removeAgent(*o.lastNode.Load(), true)
	waitCollects(2)
	close(o.release)
	f.waitAgreed()
	f.checkCollects(2)
}

// Agents are replaced one by one, in every order, and the others keep their results. Each replacement may cause one
// extra collection per owner, because the new agent may become responsible before its peers have sent their records.
func TestReplacedAgentCausesAtMostOneMoreCollectOfEachOwner(t *testing.T) {
	f := newFleet(t)
	for i := range 3 {
		f.serve(fmt.Sprintf("web%d", i), fmt.Sprintf("shop.S%d", i), false, fleetNodes...)
	}
	for _, node := range fleetNodes {
		f.startAgent(node)
	}
	f.waitAgreed()
	f.checkCollects(1)
	for i, order := range [][]int{{0, 1, 2}, {0, 2, 1}, {1, 0, 2}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}} {
		for _, n := range order {
			before := map[string]int32{}
			for service, o := range f.owners {
				before[service] = o.collects.Load()
			}
			f.removeAgent(fleetNodes[n], i%2 == 1)
			f.startAgent(fleetNodes[n])
			f.waitAgreed()
			for service, o := range f.owners {
				if n := o.collects.Load() - before[service]; n > 1 {
					t.Errorf("the owner of %s was collected %d times because one agent was replaced", service, n)
				}
			}
		}
	}
}

// Agents reject a client whose key belongs to no agent, even if a non-agent pod has that key in its annotation.
func TestForgedPeerIsRefused(t *testing.T) {
	f := newFleet(t)
	f.serve("web", "shop.S", false, fleetNodes[:2]...)
	for _, node := range fleetNodes[:2] {
		f.startAgent(node)
	}
	f.waitAgreed()
	forger, err := peer.NewIdentity("node-1")
	if err != nil {
		t.Fatal(err)
	}
	var target peer.Member
	for node, a := range f.agents {
		pod, err := f.Client.CoreV1().Pods("fingerpost").Get(t.Context(), a.pod.Name, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		_, key, err := annotations.ParsePeer(pod.Annotations[kube.PeerAnnotation])
		if err != nil {
			t.Fatal(err)
		}
		print, err := peer.ParseFingerprint(strings.TrimPrefix(key, "sha256:"))
		if err != nil {
			t.Fatal(err)
		}
		target = peer.Member{Node: node, Address: a.at, Keys: []peer.Fingerprint{print}}
	}
	checkRefused := func(when string) {
		t.Helper()
		transport := peer.NewTransport(forger, nil)
		ctx, cancel := context.WithTimeout(t.Context(), testbed.Timeout)
		defer cancel()
		transport.Retain([]peer.Member{target})
		defer transport.Retain(nil)
		if resp, err := transport.Fetch(ctx, target, &peerv1.FetchRequest{}); err == nil {
			t.Errorf("%s: an agent answers %v", when, resp)
		}
	}
	checkRefused("unknown key")
	annotate := func(namespace, name string) error {
		patch := fmt.Sprintf(`{"metadata":{"annotations":{%q:%q}}}`, kube.PeerAnnotation, kube.FormatPeer(9642, "sha256:"+forger.Fingerprint().String()))
		_, err := f.Client.CoreV1().Pods(namespace).Patch(t.Context(), name, types.MergePatchType, []byte(patch), metav1.PatchOptions{})
		return err
	}
	if err := annotate(f.NS, f.Pods[0].Name); err != nil {
		t.Fatal(err)
	}
	// The watch reports events in order. Once the agents know this later pod, they have also
	// seen the annotation.
	f.serve("late", "shop.Late", false, fleetNodes[:2]...)
	f.waitAgreed()
	checkRefused("key on a pod that is no agent")
	for node, a := range f.agents {
		if peers := a.peers(); len(peers) != 2 {
			t.Errorf("the agent of %s has peers %+v", node, peers)
		}
	}
	f.checkCollects(1)
}

// An agent that is not allowed to write its peer annotation collects all pods itself, and reports that in its status.
func TestAgentThatMayNotAnnounceItselfWorksAlone(t *testing.T) {
	f := newFleet(t)
	if err := f.Client.RbacV1().Roles("fingerpost").Delete(t.Context(), "fingerpost-peer", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	f.serve("web", "shop.S", false, fleetNodes[1:]...)
	a := f.startAgent(fleetNodes[0])
	f.waitAgreed()
	parts := a.Status().Parts
	if s := parts["peers"]; !strings.HasPrefix(s, "off: missing RBAC permission to set annotation") || !strings.HasSuffix(s, "; this agent queries pods on all nodes") {
		raw, _ := json.Marshal(parts)
		t.Errorf("status says %s", raw)
	}
}
