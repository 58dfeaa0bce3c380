package tlsstatus

import (
	"net/netip"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/bpf/strict"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
)

func TestTerminatingPodsAreNoPlaintextCallees(t *testing.T) {
	pod := func(workload, ip string, deleted *metav1.Time, ready corev1.ConditionStatus) *kube.Record {
		owner := metav1.OwnerReference{APIVersion: "apps/v1", Kind: "StatefulSet", Name: workload, UID: types.UID(workload), Controller: new(true)}
		return kube.Convert(&corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{
				Namespace: "shop", Name: ip, UID: types.UID(ip), DeletionTimestamp: deleted, OwnerReferences: []metav1.OwnerReference{owner},
			},
			Status: corev1.PodStatus{
				Phase: corev1.PodRunning, PodIP: ip, PodIPs: []corev1.PodIP{{IP: ip}},
				Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: ready}},
			},
		})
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
