//go:build integration

package peers_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

const cartService = "shop.v1.Cart"

// shop is a cluster with the Service prod/cart of three pods. Its agents and servers share one network namespace.
type shop struct {
	*testbed.Manifest
	host         *harness.Network
	carts        []*corev1.Pod
	nodes        []*shopNode
	certificates string
}

// shopNode is a node with a calling pod in each of the namespaces prod and other.
type shopNode struct {
	*testbed.Agent
	name, address string
	networks      map[string]*harness.Network // of the callers, by namespace
}

// caller returns the node ID of the caller in a namespace.
func (n *shopNode) caller(namespace string) string {
	return namespace + "/" + namespace + "-1-" + n.name
}

// newShop returns a cluster without agents. The options apply to the pod cart-1-0.
func newShop(t *testing.T, nodes int, options ...grpc.ServerOption) *shop {
	s := &shop{Manifest: testbed.NewManifest(t), host: harness.NewNetwork(t), certificates: t.TempDir()}
	for i := range 3 {
		name, ip := fmt.Sprint("cart-1-", i), fmt.Sprint("10.78.0.", i+1)
		s.host.Claim(t, ip)
		var server *demo.Sample
		if err := s.host.Do(func() (err error) {
			server, err = demo.StartSample(name, ip+":50051", []string{cartService}, options...)
			return err
		}); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(server.Stop)
		s.carts, options = append(s.carts, s.Add(testbed.NewPod(name, ip, 50051))), nil
	}
	s.Objects = testbed.NewService("cart", 0, "grpc", s.carts...)
	var names []string
	for i := 1; i <= nodes; i++ {
		names = append(names, s.addNode(i).name)
	}
	s.Write()
	if err := harness.WritePeerCertificates(s.certificates, names...); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *shop) addNode(i int) *shopNode {
	n := &shopNode{name: fmt.Sprint("n", i), address: fmt.Sprint("10.78.1.", i), networks: map[string]*harness.Network{}}
	s.host.Claim(s.T, n.address)
	agent := s.Add(testbed.NewPod("fingerpost-1-"+n.name, n.address, 9642))
	agent.Namespace, agent.Spec.NodeName, agent.Spec.HostNetwork = "fingerpost-system", n.name, true
	agent.Annotations = map[string]string{kube.PeerAnnotation: kube.FormatPeer(9642, "")}
	for j, namespace := range []string{"prod", "other"} {
		name, ip := filepath.Base(n.caller(namespace)), fmt.Sprintf("10.78.%d.%d", 2+j, i)
		pod, network := (&testbed.Node{Network: s.host}).AddWiredPod(s.Manifest, namespace, name, ip, "shop.Caller")
		network.Default(s.T, n.address)
		pod.Spec.NodeName, n.networks[namespace] = n.name, network
	}
	s.nodes = append(s.nodes, n)
	return n
}

// start starts the agents of nodes.
func (s *shop) start(nodes []*shopNode, program, identityFlag string) {
	for _, n := range nodes {
		site := testbed.NewNode(s.T)
		site.Network = s.host
		n.Agent = site.StartAgentCommand(s.T, exec.Command(program, site.AgentArgs(
			"--source", s.Source(), "--node-name", n.name, "--observe=false", "--reset=false", identityFlag,
			"--peer-address", n.address+":9642", "--peer-cert-dir", filepath.Join(s.certificates, n.name),
		)...))
	}
}

func (s *shop) waitReady() {
	for _, n := range s.nodes {
		n.WaitReady()
	}
}

// checkWeights compares the pods with a lowered weight to want, which has the form "CALLERS' NAMESPACE: POD", followed
// by " (reported)" if other nodes' findings determine the weight.
func (n *shopNode) checkWeights(want ...string) error {
	_, body, err := n.Get(adminapi.Pools.Path)
	if err != nil {
		return err
	}
	var pools []callstats.Pool
	if err := json.Unmarshal([]byte(body), &pools); err != nil {
		return err
	}
	var got []string
	for _, pool := range pools {
		for _, pod := range pool.Pods {
			switch name := pool.Namespace + ": " + pod.Callee.Pod; {
			case pod.Weight.Value >= 1:
			case pod.Weight.ReportedBy > 0:
				got = append(got, name+" (reported)")
			default:
				got = append(got, name)
			}
		}
	}
	if !slices.Equal(got, want) {
		return fmt.Errorf("the lowered weights on %s are %q, want %q", n.name, got, want)
	}
	return nil
}

func (n *shopNode) hasMetric(text string) bool {
	_, metrics, err := n.Get("/metrics")
	if err != nil {
		n.T.Fatal(err)
	}
	return strings.Contains(metrics, text)
}

// Real sidecars on two nodes find a failing pod, and warn two nodes that have never called it. One node of each pair
// runs the latest release.
func TestFindingsReachOtherNodesDuringARollout(t *testing.T) {
	release := harness.Release(t, tools.LatestRelease)
	s := newShop(t, 4, grpc.UnaryInterceptor(func(context.Context, any, *grpc.UnaryServerInfo, grpc.UnaryHandler) (any, error) {
		return nil, status.Error(codes.Internal, "no database")
	}))
	finders := s.nodes[1:3]
	s.start(s.nodes[:2], testbed.Program, "--identity")
	s.start(s.nodes[2:], release, "--identity")
	s.waitReady()
	var conns []*grpc.ClientConn
	for _, n := range finders {
		n.StartSidecarIn(t, n.networks["prod"], "delta", n.caller("prod"))
		conns = append(conns, n.DialSidecar(t, n.networks["prod"], "cart.prod:80"))
	}
	for _, warned := range []*shopNode{s.nodes[0], s.nodes[3]} {
		rig.Eventually(t, testbed.Timeout, func() error {
			for i := range 12 {
				_, _ = testbed.Call(t, conns[i%len(conns)], cartService) // some fail
			}
			warned.report("prod", warned.caller("prod"), s.carts[1:], nil)
			return warned.checkWeights("prod: cart-1-0 (reported)")
		})
	}
	for _, n := range s.nodes {
		for _, reason := range []string{"malformed", "not-understood", "too-much"} {
			if n.hasMetric(fmt.Sprintf("fingerpost_peer_rejected_total{reason=%q}", reason)) {
				t.Errorf("the agent of %s rejected a message as %s", n.name, reason)
			}
		}
	}
}
