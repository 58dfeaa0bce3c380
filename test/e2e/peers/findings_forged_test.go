//go:build integration

package peers_test

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/structpb"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
	"github.com/fingerpost/fingerpost/xds/resources"
)

const cartCluster = "at/cart.prod:80/" + cartService

// dial connects to the agent from the caller of a namespace, or from the host if the namespace is empty.
func (n *shopNode) dial(namespace string) *grpc.ClientConn {
	return testbed.DialUnixFrom(n.T, cmp.Or(n.networks[namespace], n.Network), n.ADSSocket, "agent")
}

// report makes the caller of a namespace report calls to the pods, with any node ID. Only the calls to bad fail.
func (n *shopNode) report(namespace, id string, pods []*corev1.Pod, bad *corev1.Pod) {
	n.T.Helper()
	var entries []fixture.LoggedCall
	for i := range 10 * len(pods) {
		pod, code := pods[i%len(pods)], "0"
		if pod == bad {
			code = "14"
		}
		entries = append(entries, fixture.NewLoggedCall(cartCluster, cartService, pod, code))
	}
	conn := n.dial(namespace)
	defer conn.Close()
	fixture.ReportCalls(n.T, conn, id, entries)
}

// endpointsVersion returns the version of the endpoints of cart that the caller of a namespace gets now.
func (n *shopNode) endpointsVersion(namespace string) (version string) {
	node := &corev3.Node{Id: n.caller(namespace), Metadata: &structpb.Struct{
		Fields: map[string]*structpb.Value{resources.MetaClusters: structpb.NewStringValue("on-demand")},
	}}
	c := testbed.OpenADS(n.T, n.dial(namespace), client.Options{Delta: true, Node: node})
	c.MustSubscribe(xds.Cluster, "*", cartCluster)
	c.WaitCluster(cartCluster)
	c.MustSubscribe(xds.Endpoint, cartCluster)
	c.WaitUntil(func() error {
		if version = c.Versions()["eds "+cartCluster]; version == "" {
			return fmt.Errorf("no endpoints in %v", c.Versions())
		}
		return nil
	})
	return version
}

// The pods of the namespace other accuse a healthy pod, also in the name of prod. Two of their nodes authenticate
// sidecars, and two do not.
func TestForgedReportsChangeNothingForAnotherNamespaceOnAnyNode(t *testing.T) {
	s := newShop(t, 5)
	authenticating, trusting := s.nodes[:3], s.nodes[3:]
	forging, bystander := authenticating[:2], authenticating[2]
	s.start(authenticating, testbed.Program, "--identity")
	s.start(trusting, testbed.Program, "--identity=false")
	s.waitReady()
	versions := func() (all []string) {
		for _, n := range authenticating {
			all = append(all, n.endpointsVersion("prod"))
		}
		return all
	}
	for _, n := range authenticating {
		n.WaitProvider(cartService, "cart-1-0 cart-1-1 cart-1-2, 0 conflicting")
	}
	before, forgersBefore := versions(), bystander.endpointsVersion("other")

	// forge also reports good calls to the other pods, which create the pools without contradicting a finding.
	forge := func(nodes []*shopNode) {
		for _, n := range nodes {
			n.report("other", n.caller("prod"), s.carts, s.carts[0])
			n.report("", n.caller("prod"), s.carts, s.carts[0])
		}
		for _, n := range authenticating {
			n.report("prod", n.caller("prod"), s.carts[1:], nil)
		}
		bystander.report("other", bystander.caller("other"), s.carts[1:], nil)
	}
	rig.Eventually(t, testbed.Timeout, func() error {
		forge(trusting)
		return errors.Join(trusting[0].checkWeights("prod: cart-1-0"), trusting[1].checkWeights("prod: cart-1-0"))
	})
	rig.Eventually(t, testbed.Timeout, func() error {
		forge(trusting)
		forge(forging)
		return errors.Join(forging[0].checkWeights("other: cart-1-0"), forging[1].checkWeights("other: cart-1-0"),
			bystander.checkWeights("other: cart-1-0 (reported)"))
	})
	if bystander.endpointsVersion("other") == forgersBefore {
		t.Error("the findings did not change the endpoints of the forgers' own namespace")
	}
	if after := versions(); !slices.Equal(after, before) {
		t.Errorf("the endpoints of prod had the versions %q, and have %q", before, after)
	}
}
