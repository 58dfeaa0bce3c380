//go:build integration

package demotion_test

import (
	"fmt"
	"reflect"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds/client"
)

// forge sends reports for the node id, in which the first pod fails all calls to each cluster and the others none.
func forge(t *testing.T, socket, id string, pods []*corev1.Pod, clusters ...string) {
	t.Helper()
	var entries []fixture.LoggedCall
	for i := range 20 * len(pods) {
		code := "0"
		if i%len(pods) == 0 {
			code = "14"
		}
		for _, cluster := range clusters {
			entries = append(entries, fixture.NewLoggedCall(cluster, cart, pods[i%len(pods)], code))
		}
	}
	conn := testbed.Dial(t, "unix://"+socket)
	defer conn.Close()
	fixture.ReportCalls(t, conn, id, entries)
}

var forgedClusters = []string{"at/cart.prod/" + cart, "prod/" + cart, "backend/prod/cart/80"}

func TestForgedReportsChangeNothingForAnotherNamespace(t *testing.T) {
	n, _ := newCart(t)
	n.SetRoute("GRPCRoute", "prod", "cart", "cart", "  - backendRefs: [{name: cart, port: 80}]")
	n.Apply()
	victim := testbed.ConnectADS(t, n.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: "prod/web-1-a"}})
	clusters := []string{"prod/" + cart, "backend/prod/cart/80", "at/cart.prod:80/" + cart}
	victim.SubscribeAll(clusters...)
	for _, cluster := range clusters {
		victim.WaitUntil(func() error {
			if _, ok := victim.Versions()["eds "+cluster]; !ok {
				return fmt.Errorf("no endpoints for %s in %v", cluster, victim.Versions())
			}
			return nil
		})
	}
	before := victim.Versions()
	rig.Eventually(t, timeout, func() error {
		forge(t, n.ADSSocket, "other/shop-1-b", n.Pods[:3], forgedClusters...)
		if got, want := demotions(t, n.Agent), []string{"other: cart-1-a failing"}; !reflect.DeepEqual(got, want) {
			return fmt.Errorf("demotions are %q, want %q", got, want)
		}
		return nil
	})
	// A new stream gets the current resources, so there is no update to wait for.
	fresh := testbed.ConnectADS(t, n.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: "prod/web-1-a"}})
	fresh.SubscribeAll(clusters...)
	fresh.WaitUntil(func() error {
		if got := fresh.Versions(); !reflect.DeepEqual(got, before) {
			return fmt.Errorf("the resources of prod were %v, and are %v", before, got)
		}
		return nil
	})
}

// With --identity, a client cannot speak for another namespace by claiming to be one of its pods.
func TestUnauthenticatedReportsAreIgnoredWithIdentity(t *testing.T) {
	n, _ := newCart(t)
	n.Apply()
	strict := testbed.NewNode(t)
	agent := strict.StartAgent(t, "--source", n.Source(), "--identity").WaitReady()
	rounds := 0
	rig.Eventually(t, timeout, func() error {
		for _, socket := range []string{strict.ADSSocket, n.ADSSocket} {
			forge(t, socket, "prod/web-1-a", n.Pods[:3], forgedClusters[0])
		}
		if len(demotions(t, n.Agent)) > 0 {
			rounds++
		}
		if rounds < 20 {
			return fmt.Errorf("the agent without --identity has demoted a pod for %d rounds", rounds)
		}
		return nil
	})
	if got := demotions(t, agent); got != nil {
		t.Errorf("demotions are %q", got)
	}
}
