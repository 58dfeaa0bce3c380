package zones_test

import (
	"fmt"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent/internal/balance/zones"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
)

// node is a node in zone a, with the pods shop/web-1 and bank/web-2. Its meter has room for one edge per namespace.
type node struct {
	*zones.Meter
	t        *testing.T
	store    *kube.Store
	registry *prometheus.Registry
}

func newNode(t *testing.T) *node {
	directory := nodecache.New(nodecache.Options{})
	n := &node{t: t, store: kube.NewStore(directory, nil), registry: prometheus.NewRegistry()}
	n.store.SetLocalNode("node-a")
	n.Meter = zones.NewMeter(n.store, directory, 8, n.registry)
	n.addPod("shop", "web", "a")
	n.addPod("bank", "web", "a")
	return n
}

func (n *node) addPod(namespace, workload, zone string) netip.Addr {
	name, ip := fmt.Sprint(workload, "-", n.store.Len()+1), fmt.Sprint("192.0.2.", n.store.Len()+1)
	n.store.Upsert(kube.Convert(podtest.New(namespace, name, podtest.UID(name), podtest.Ready(ip),
		podtest.OwnedBy("ReplicaSet", workload, namespace+workload),
		podtest.OnNode("node-"+zone), podtest.Label(corev1.LabelTopologyZone, zone))))
	return netip.MustParseAddr(ip)
}

// checkShare checks the cross-zone share of the calls from a namespace to a workload in shop.
func (n *node) checkShare(namespace, workload, want string) {
	n.t.Helper()
	rows := []callstats.Row{{
		Caller: callstats.Party{Namespace: namespace, Workload: "ReplicaSet/web"},
		Callee: callstats.Party{Namespace: "shop", Workload: "ReplicaSet/" + workload, Revision: workload},
	}}
	n.SetShares(rows)
	got := "unknown"
	if rows[0].CrossZone != nil {
		got = callstats.FormatPercent(*rows[0].CrossZone)
	}
	if got != want {
		n.t.Errorf("share from %s to %s is %s, want %s", namespace, workload, got, want)
	}
}

// checkSeries checks the values of all series, with those for cross_zone="false" first.
func (n *node) checkSeries(want string) {
	n.t.Helper()
	families, err := n.registry.Gather()
	if err != nil {
		n.t.Fatal(err)
	}
	var got []float64
	for _, m := range families[0].GetMetric() {
		got = append(got, m.GetCounter().GetValue())
	}
	if fmt.Sprint(got) != want {
		n.t.Errorf("series are %v, want %s", got, want)
	}
}

func TestShareCoversRecentCallsWithKnownZones(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		near, far := n.addPod("shop", "cart", "a"), n.addPod("shop", "cart", "b")
		n.Count("shop/web-1", n.addPod("shop", "cart", ""), 1)
		n.Count("shop/web-1", netip.MustParseAddr("192.0.2.200"), 1)
		n.Count("shop/deleted", far, 1)
		n.checkShare("shop", "cart", "unknown")

		n.Count("shop/web-1", near, 20) // sampled at 5%
		for range 5 {
			n.Count("shop/web-1", far, 1) // slow, and therefore always reported
		}
		n.checkShare("shop", "cart", "20%")
		for _, want := range []string{"10%", "0%"} {
			time.Sleep(30 * time.Second)
			n.Count("shop/web-1", near, 25)
			n.checkShare("shop", "cart", want)
		}
		time.Sleep(2 * time.Minute)
		n.checkShare("shop", "cart", "unknown")
		n.checkSeries("[70 5]")
	})
}

func TestSeriesAreBoundedPerNamespaceAndExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		cart, stock := n.addPod("shop", "cart", "b"), n.addPod("shop", "stock", "b")
		n.Count("shop/web-1", cart, 1)
		n.Count("shop/web-1", stock, 1)
		n.Count("bank/web-2", stock, 1)
		n.checkShare("shop", "stock", "unknown")
		n.checkShare("bank", "stock", "100%")

		time.Sleep(time.Hour)
		n.Count("shop/web-1", stock, 3)
		n.checkSeries("[0 3]")
	})
}

func TestDeletedRevisionMakesRoom(t *testing.T) {
	n := newNode(t)
	old, current := n.addPod("shop", "old", "b"), n.addPod("shop", "new", "b")
	n.Count("shop/web-1", old, 1)
	n.store.Remove("shop", "old-3")
	n.Count("shop/web-1", current, 2)
	n.checkSeries("[0 2]")
}
