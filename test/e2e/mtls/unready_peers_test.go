//go:build integration

package mtls_test

import (
	"context"
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// The members of a quorum become ready only after they have talked. They find one another by DNS or by listing pods.
func TestPeersThatAreNotReadyReachOneAnother(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	for i, c := range []struct {
		name, from, to  string
		wasReady, byDNS bool
	}{
		{name: "newstrict-1-a", from: mtls.Strict, to: mtls.Strict},
		{name: "newpermissive-1-a", from: mtls.Strict, to: mtls.Permissive},
		{name: "strict-1-a", from: mtls.Strict, to: mtls.Strict, wasReady: true},
		{name: "permissive-1-a", from: mtls.Strict, to: mtls.Permissive, wasReady: true},
		{name: "headless-1-a", from: mtls.Strict, to: mtls.Strict, wasReady: true, byDNS: true},
		{name: "plain-1-a", from: mtls.Disabled, to: mtls.Disabled, wasReady: true},
	} {
		peer, service := n.NewPod(c.name, c.to).StartSidecar(), fmt.Sprint("shop.v1.Quorum", i)
		testbed.ServeInNetwork(t, peer.Network, c.name, peer.IP+":50051", service)
		if c.wasReady { // so its port is known as gRPC
			peer.SetReady()
			n.Agent.WaitProviderIn(n.API.NS, service, c.name+", 0 conflicting")
		}
		if c.byDNS {
			addServiceWith(n, "db", peer, func(s *corev1.Service, _ *discoveryv1.EndpointSlice) {
				s.Spec.ClusterIP, s.Spec.PublishNotReadyAddresses = corev1.ClusterIPNone, true
			})
		}
		n.API.SetReady(t, peer.Pod, false, peer.IP)
		// The agent handles pods in order, so it knows the peer's state before it configures an mTLS sidecar.
		caller := n.NewPod(c.name+"a", c.from).StartSidecar()
		rig.Eventually(t, testbed.Timeout, func() error {
			captured := n.Network.Capture(t, caller.Link, c.name) // each response contains the name of its pod
			ctx, cancel := context.WithTimeout(t.Context(), testbed.Timeout/6)
			defer cancel()
			if _, err := demo.Say(ctx, caller.Dial(peer.IP+":50051"), service); err != nil {
				return fmt.Errorf("call to %s: %w", c.name, err)
			}
			if packets, plain := captured(); packets == 0 || (plain > 0) != (c.from == mtls.Disabled) {
				return fmt.Errorf("%d of %d packets from %s have plaintext", plain, packets, c.name)
			}
			return nil
		})
	}
}
