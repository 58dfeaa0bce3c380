package tlsstatus

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent/internal/kernel"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
)

func TestNoPortIsAdvisedForACallerThatIsGone(t *testing.T) {
	const address, other = "192.0.2.1", "192.0.2.2"
	pod := func(kind, name, ip string, phase corev1.PodPhase) *kube.Record {
		p := podtest.New("shop", name, podtest.UID(name+ip), podtest.OwnedBy(kind, "web", kind), podtest.Running(ip))
		p.CreationTimestamp = metav1.Now()
		p.Status.Phase = phase
		return kube.Convert(p)
	}
	newStore := func() *kube.Store { return kube.NewStore(nodecache.New(nodecache.Options{}), nil) }
	const set, running = "StatefulSet", corev1.PodRunning
	remove := func(s *Sources) { s.Store.Remove("shop", "a") }
	for name, c := range map[string]struct {
		kind  string // of the caller's owner; empty if the caller is no pod
		after func(*Sources)
		want  string // empty if the caller is not listed
	}{
		"no pod":        {"", func(*Sources) {}, annotations.PlaintextPorts},
		"deleted":       {set, remove, ""},
		"evicted":       {set, func(s *Sources) { s.Store.Upsert(pod(set, "a", address, corev1.PodFailed)) }, ""},
		"Job":           {"Job", remove, "if it runs again, give it a sidecar"},
		"replaced":      {set, func(s *Sources) { s.Store.Upsert(pod(set, "a", other, running)) }, "replacement shop/a"},
		"agent restart": {set, func(s *Sources) { s.Store = newStore() }, "may be a deleted pod"},
		"address reused": {set, func(s *Sources) {
			s.Store = newStore()
			time.Sleep(time.Minute)
			s.Store.Upsert(pod("DaemonSet", "b", address, running))
		}, ""},
		"forgotten": {set, func(s *Sources) {
			for range 2000 {
				s.Store.Upsert(pod(set, "a", other, running))
				remove(s)
			}
		}, "may be a deleted pod"},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := Sources{Store: newStore()}
			time.Sleep(time.Hour)
			if c.kind != "" {
				s.Store.Upsert(pod(c.kind, "a", address, running))
			}
			server := &pod(set, "server", "192.0.2.3", running).Pod
			seen := kernel.PlaintextCaller{Pod: server, Port: 80, From: netip.MustParseAddr(address), Last: time.Now().Add(time.Second)}
			c.after(&s)
			var row mtls.PodStatus
			s.addCallers(&row, nodecache.PodView{Pod: server}, []kernel.PlaintextCaller{seen})
			got := fmt.Sprint(row.PlaintextFrom)
			advisesPort := strings.Contains(got, annotations.PlaintextPorts)
			if !strings.Contains(got, c.want) || (row.PlaintextFrom == nil) != (c.want == "") || advisesPort != (c.kind == "") {
				t.Errorf("%s: got %s, want %q", name, got, c.want)
			}
		})
	}
}
