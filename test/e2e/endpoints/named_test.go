//go:build integration

package endpoints_test

import (
	"slices"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc/codes"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

func TestCallByServiceNameReachesOnlyItsPods(t *testing.T) {
	t.Parallel()
	testbed.ForEachClusterMode(t, func(t *testing.T, api string) {
		m := testbed.NewRouteNode(t)
		users, _ := m.Serve("users-1-a", []string{"shop.Users"})
		canary, _ := m.Serve("canary-1-a", []string{"shop.Users"})
		m.AddService("users", users)
		m.AddService("users-canary", canary)
		m.Apply()
		e := m.StartSidecar(t, api, "prod/me")
		for authority, pod := range map[string]string{
			"users": "users-1-a", "users.prod.": "users-1-a", "Users.prod.svc:80": "users-1-a",
			"users-canary.prod.svc.cluster.local": "canary-1-a", "users-canary:80": "canary-1-a",
		} {
			testbed.WaitAnsweredBy(t, m.DialAuthority(authority), "shop.Users", pod)
		}
		testbed.WaitAnsweredBy(t, e.Conn, "shop.Users", "users-1-a") // the pods of the older Service are the provider
		e.CheckInSync()
	})
}

func TestCallByServiceNameReachesAServerWithoutReflection(t *testing.T) {
	t.Parallel()
	testbed.ForEachClusterMode(t, func(t *testing.T, api string) {
		m := testbed.NewRouteNode(t)
		mute, _ := m.Serve("mute-1-a", []string{"shop.Users"}, testbed.RefuseReflection(codes.Unimplemented))
		denied, _ := m.Serve("denied-1-a", []string{"shop.Users"}, testbed.RefuseReflection(codes.PermissionDenied))
		m.AddService("mute", mute)
		m.AddService("denied", denied)
		m.Apply()
		e := m.StartSidecar(t, api, "prod/me")
		testbed.WaitAnsweredBy(t, m.DialAuthority("mute"), "shop.Users", "mute-1-a")
		testbed.WaitAnsweredBy(t, m.DialAuthority("denied.prod"), "shop.Users", "denied-1-a")
		m.WaitCallFails("mute", "shop.Nobody", codes.Unimplemented, "unknown service shop.Nobody") // the server's own message
		if _, err := testbed.Call(t, e.Conn, "shop.Users"); err == nil {
			t.Error("a call without the name of a Service reaches a pod")
		}
		if got := m.Agent.Run("explain", "call", "-o", "wide", "--from", "prod/me", "--authority", "mute", "/shop.Users/Say"); !strings.Contains(got, "OK: routed to 1 endpoint of port 80 of Service prod/mute") {
			t.Errorf("explain call:\n%s", got)
		}
		e.CheckInSync()
	})
}

func TestPodKnownNotToImplementTheServiceGetsNoneOfItsCalls(t *testing.T) {
	t.Parallel()
	m := testbed.NewRouteNode(t)
	full, _ := m.Serve("full-1-a", []string{"shop.Users", "shop.Admin"})
	half, server := m.Serve("half-1-a", []string{"shop.Users"})
	mute, _ := m.Serve("mute-1-a", []string{"shop.Users", "shop.Admin"}, testbed.RefuseReflection(codes.PermissionDenied))
	m.AddService("users", full, half, mute)
	m.Apply()
	m.StartSidecar(t, "delta", "prod/me")
	users := m.DialAuthority("users")
	testbed.WaitAnsweredBy(t, users, "shop.Users", "full-1-a", "half-1-a", "mute-1-a")
	testbed.WaitAnsweredBy(t, users, "shop.Admin", "full-1-a", "mute-1-a")
	if n := server.Calls("shop.Admin"); n != 0 {
		t.Errorf("the pod that does not implement shop.Admin was called %d times", n)
	}
	got := m.Agent.Run("explain", "call", "-o", "wide", "--from", "prod/me", "--authority", "users", "/shop.Admin/Say")
	for _, want := range []string{"OK: routed to 2 endpoints of port 80 of Service prod/users; excluded: pod prod/half-1-a (does not implement shop.Admin", "cluster of at/users/shop.Admin: acknowledged"} {
		if !strings.Contains(got, want) {
			t.Errorf("explain call does not say %q:\n%s", want, got)
		}
	}
}

// A client that is not a sidecar receives clusters for the Service names in its namespace.
func TestRawClientsGetClustersByServiceName(t *testing.T) {
	t.Parallel()
	m := testbed.NewRouteNode(t)
	users, _ := m.Serve("users-1-a", []string{"shop.Users"})
	m.AddService("users", users)
	m.Apply()
	c := testbed.ConnectADS(t, m.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: "prod/client"}})
	c.MustSubscribe(xds.Cluster)
	c.MustSubscribe(xds.Endpoint, "prod/shop.Users")
	c.WaitEndpoints("prod/shop.Users", testbed.AddressOf(users))
	want := []string{"at/users.prod:80/", "at/users.prod:80/shop.Users", "prod/shop.Users"}
	if got := c.ResourceNames(xds.Cluster); !slices.Equal(got, want) {
		t.Errorf("clusters are %v, want %v", got, want)
	}
}
