package tlsstatus

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/bpf/strict"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
)

func TestTerminatingPodsAreNoPlaintextCallees(t *testing.T) {
	pod := func(workload, ip string, deleted *metav1.Time, ready corev1.ConditionStatus) *kube.Record {
		p := podtest.New("shop", ip, podtest.UID(ip), podtest.OwnedBy("StatefulSet", workload, workload), podtest.Ready(ip))
		p.DeletionTimestamp = deleted
		p.Status.Conditions[0].Status = ready
		return kube.Convert(p)
	}
	web, running := pod("web", "192.0.2.1", nil, corev1.ConditionTrue), pod("cart", "192.0.2.2", nil, corev1.ConditionTrue)
	draining := pod("cart", "192.0.2.3", new(metav1.Now()), corev1.ConditionTrue)
	calls := []callstats.Row{{
		Caller: callstats.Party{Namespace: "shop", Workload: "StatefulSet/web"},
		Callee: callstats.Party{Namespace: "shop", Workload: "StatefulSet/cart"},
	}}
	for name, c := range map[string]struct {
		pods []*kube.Record // the first one was called
		want int
	}{
		"running":               {[]*kube.Record{running}, 1},
		"draining":              {[]*kube.Record{draining}, 0},
		"terminating":           {[]*kube.Record{pod("cart", "192.0.2.4", new(metav1.Now()), corev1.ConditionFalse)}, 0},
		"replaced without mTLS": {[]*kube.Record{draining, running}, 1},
	} {
		dir := nodecache.New(nodecache.Options{})
		s := Sources{Store: kube.NewStore(dir, nil), Directory: dir}
		for _, r := range c.pods {
			s.Store.Upsert(r)
		}
		var byPodIP, byService mtls.PodStatus
		s.addConnections(&byPodIP, &web.Pod, []strict.Callee{{To: netip.AddrPortFrom(c.pods[0].Addr, 80), Last: time.Now()}})
		s.addCallees(&byService, &web.Pod, calls)
		if len(byPodIP.PlaintextTo) != c.want || len(byService.PlaintextTo) != c.want {
			t.Errorf("%s: got %v by pod IP and %v by Service, want %d each", name, byPodIP.PlaintextTo, byService.PlaintextTo, c.want)
		}
	}
}

// serverAt returns a ready pod of a StatefulSet with the gRPC port 80.
func serverAt(workload, ip string, hostNetwork bool) *kube.Record {
	pod := podtest.New("shop", ip, podtest.UID(ip), podtest.OwnedBy("StatefulSet", workload, workload),
		podtest.Container("app", 80), podtest.Ready(ip))
	pod.Spec.HostNetwork = hostNetwork
	return kube.Convert(pod)
}

func TestCalleesThatMayBePodsAreListedAndKept(t *testing.T) {
	dir := nodecache.New(nodecache.Options{})
	s := Sources{Store: kube.NewStore(dir, nil), Directory: dir}
	s.Store.Upsert(serverAt("logs", "198.51.100.1", true))
	web := serverAt("web", "192.0.2.1", false)
	for name, c := range map[string]struct {
		to     string
		age    time.Duration
		want   string
		isKept bool
	}{
		"host-network pod":          {"198.51.100.1:80", 0, "shop/StatefulSet/logs", true},
		"other port of a node":      {"198.51.100.1:81", 0, "198.51.100.1", true},
		"before the agent started":  {"192.0.2.9:80", time.Hour, "192.0.2.9", true},
		"long before":               {"192.0.2.9:80", 2 * doubtPeriod, "", false},
		"while all pods were known": {"192.0.2.9:80", -time.Hour, "", true},
		"external":                  {"203.0.113.1:80", 0, "", false},
		"late start":                {"[::]:0", time.Hour, "", true},
		"expired late start":        {"[::]:0", 2 * doubtPeriod, "", false},
	} {
		callee := strict.Callee{To: netip.MustParseAddrPort(c.to), Last: time.Now().Add(-c.age)}
		var row mtls.PodStatus
		s.addConnections(&row, &web.Pod, []strict.Callee{callee})
		if got, isKept := strings.Join(row.PlaintextTo, " "), s.isRelevant(&web.Pod, callee); got != c.want || isKept != c.isKept {
			t.Errorf("%s: got %q, kept: %t; want %q, %t", name, got, isKept, c.want, c.isKept)
		}
	}
}

func TestAReplacementWithTLSIsNoPlaintextCallee(t *testing.T) {
	dir := nodecache.New(nodecache.Options{})
	s := Sources{Store: kube.NewStore(dir, nil), Directory: dir}
	s.Store.Upsert(serverAt("cart", "192.0.2.2", false))
	s.Store.Upsert(serverAt("cart", "192.0.2.3", false))
	s.Store.Remove("shop", "192.0.2.2")
	withTLS := &nodecache.Pod{Common: &nodecache.Common{Ports: []uint16{80}}, TLS: nodecache.TLSStrict, AcceptsTunnels: true}
	for to, want := range map[string]bool{"192.0.2.2:80": false, "192.0.2.3:80": true} {
		targets := s.targetsOf(strict.Callee{To: netip.MustParseAddrPort(to), Last: time.Now()})
		if len(targets) != 1 {
			t.Fatalf("%s has %d targets, want 1", to, len(targets))
		}
		targets[0].pod = nodecache.PodView{Pod: withTLS}
		if o := s.calleeObstacle(withTLS, targets[0], time.Now()); (o.Cause != "") != want {
			t.Errorf("%s: got the obstacle %q, want one: %t", to, o.Cause, want)
		}
	}
}
