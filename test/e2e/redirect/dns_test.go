//go:build integration

package redirect_test

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/test/e2e/internal/clusterdns"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// An application dials Services by their DNS names, with the resolv.conf of a pod. Its calls
// reach the pods of the Service that serve the gRPC service.
func TestConnectionsDialledByDNSNameAreRedirected(t *testing.T) {
	n, one, two := redirectedShop(t)
	for _, o := range n.Objects {
		if svc, ok := o.(*corev1.Service); ok {
			svc.Spec.Ports[0].Port = 50051
		}
	}
	n.StartHostServer("directly", "10.96.0.10:50051", "shop.Users")
	n.StartHostServer("directly", "10.96.0.11:50051", "shop.Users")
	users, canary := []string{"10.96.0.10", "fd00:96::10"}, []string{"10.96.0.11"}
	names := map[string][]string{"users.prod.svc.cluster.local.": users, "users-canary.prod.svc.cluster.local.": canary}
	conf := clusterdns.Serve(t, n.Network, "10.96.0.53", "prod", func(name string) []string { return names[name] })
	a := n.StartRedirectingAgent()
	for _, c := range []*testbed.Caller{one, two} {
		c.StartSidecar()
		WaitAnsweredBy(c, "10.96.0.10:50051", "shop.Users", "users-1-a users-1-b")
		WaitAnsweredBy(c, "10.96.0.11:50051", "shop.Users", "canary-1-a")
		for _, row := range []struct {
			target, service, want string
			dialled               []string
		}{
			{"users.prod.svc:50051", "shop.Users", "users-1-a users-1-b", users},
			{"users.prod.svc:50051", "shop.Other", "odd-1-a", users},
			{"users-canary.prod.svc:50051", "shop.Users", "canary-1-a", canary},
			{"users-canary.prod.svc:50051", "shop.Other", "canary-1-a", canary},
			{"users-canary:50051", "shop.Users", "canary-1-a", canary},
			{"users.prod.svc.cluster.local.:50051", "shop.Users", "users-1-a users-1-b", users},
			{mappedPrefix + "[::ffff:10.96.0.10]:50051", "shop.Users", "users-1-a users-1-b", users[:1]},
			{mappedPrefix + "[::ffff:10.96.0.11]:50051", "shop.Other", "canary-1-a", canary},
			{mappedPrefix + "[::ffff:10.77.5.2]:50051", "shop.Users", "users-1-b", []string{"10.77.5.2"}},
		} {
			by := map[string]bool{}
			for i, got := range runApplication(c, applicationTask{Service: row.service, Targets: slices.Repeat([]string{row.target}, 16), Workers: 4, Chat: true, ResolvConf: conf}) {
				by[got.AnsweredBy] = true
				peer, err := netip.ParseAddrPort(got.Peer)
				if got.Err != "" || err != nil || peer.Port() != 50051 || !slices.Contains(row.dialled, peer.Addr().String()) {
					t.Fatalf("call %d of %s to %s from %s: %+v", i, row.service, row.target, c.ID, got)
				}
				who, _, _ := strings.Cut(got.StreamAnswers[0], ":")
				if !slices.Equal(got.StreamAnswers, []string{who + ": 0", who + ": 1", who + ": 2"}) {
					t.Errorf("a stream of %s to %s from %s is answered %q", row.service, row.target, c.ID, got.StreamAnswers)
				}
				by[who] = true
			}
			if got := strings.Join(slices.Sorted(maps.Keys(by)), " "); got != row.want {
				t.Errorf("calls of %s to %s from %s are answered by %q, want %q", row.service, row.target, c.ID, got, row.want)
			}
		}
	}
	for _, row := range []struct {
		from, authority string
		says            []string
	}{
		{"prod/one-1-a", "users.prod.svc:50051", []string{"connections to 10.96.0.10:50051 are redirected to the sidecar via 127.", "connections to [fd00:96::10]:50051 are redirected to the sidecar via 127."}},
		{"prod/one-1-a", "10.77.5.2:50051", []string{"the call bypasses the sidecar: 10.77.5.2:50051 is a pod's address, which is redirected only for mTLS"}},
		{"prod/one-1-a", "10.77.5.2:9", []string{"the call bypasses the sidecar: 10.77.5.2:9 is a pod's address"}},
		{"prod/users-1-a", "10.96.0.10:50051", []string{"the call is sent directly: the pod has no sidecar connected to this agent"}},
	} {
		out := a.Run("explain", "call", "-o", "wide", "--from", row.from, "--authority", row.authority, "/shop.Users/Say")
		for _, want := range row.says {
			if !strings.Contains(out, want) {
				t.Errorf("explain call from %s to %s prints\n%s\nwant %q", row.from, row.authority, out, want)
			}
		}
		// The sidecar has a cluster of the same name.
		if _, cluster, ok := strings.Cut(out, ": cluster to/"); ok {
			cluster = strings.Fields(cluster)[0]
			if clusters := one.Envoy.Admin(t, "/clusters"); !strings.Contains(clusters, "to/"+cluster+"::") &&
				!strings.Contains(clusters, "to/"+cluster+sharedSuffix+"::") {
				t.Errorf("the sidecar has no cluster to/%s:\n%s", cluster, clusters)
			}
		}
	}
}
