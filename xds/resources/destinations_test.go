package resources_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

func TestPortsThatSpeakPlaintextGRPCAreRedirected(t *testing.T) {
	m := newMesh(t)
	d := resources.NewDestinations(m.dir)
	port := nodecache.ServicePort{Name: "grpc", Port: 80}
	answer := func(uid string, port uint16, s nodecache.PortState) {
		m.collect(nodecache.OwnerKey{UID: "rs-" + uid}, nodecache.PortInfo{Port: port, State: s})
	}
	const service, a, b = "10.96.0.10:80 [fd00:96::10]:80", "10.0.0.1:1000", "10.0.0.2:1000 10.0.0.2:1001"
	for _, step := range []struct {
		what string
		do   func()
		want string
	}{
		{"no pod is there yet", func() {
			m.serviceWithIP("prod/users", "10.96.0.10 fd00:96::10", port)
			m.slices("prod", "users", port, "a", "b")
			m.serviceWithIP("prod/db", "", port)
			m.slices("prod", "db", port, "a")
		}, "[]"},
		{"the ports are named grpc, and none has answered", func() {
			m.pod("a", "10.0.0.1", nodecache.Serving)
			m.pod("b", "10.0.0.2", nodecache.Serving)
		}, "[" + service + " " + a + " " + b + "]"},
		{"one has no reflection", func() { answer("a", 1000, nodecache.PortNoReflection) }, "[" + service + " " + a + " " + b + "]"},
		{"the other speaks TLS", func() { answer("b", 1001, nodecache.PortTLS) }, "[" + a + " 10.0.0.2:1000]"},
		{"it denies reflection", func() { answer("b", 1001, nodecache.PortDenied) }, "[" + service + " " + a + " " + b + "]"},
		{"it speaks something else", func() { answer("b", 1001, nodecache.PortNotGRPC) }, "[" + a + " 10.0.0.2:1000]"},
		{"its reflection lists infrastructure alone", func() { answer("b", 1001, nodecache.PortEmpty) }, "[" + service + " " + a + " " + b + "]"},
		{"it serves", func() { m.collect(nodecache.OwnerKey{UID: "rs-b"}, serves(1001, "pkg.B")) }, "[" + service + " " + a + " " + b + "]"},
		{"on a port without a sign too", func() { m.collect(nodecache.OwnerKey{UID: "rs-b"}, serves(9, "pkg.C")) },
			"[" + service + " " + a + " 10.0.0.2:9 " + b + "]"},
		{"a pod drains", func() { m.pod("a", "10.0.0.1", nodecache.Draining) }, "[" + service + " 10.0.0.2:9 " + b + "]"},
		{"all pods have gone", func() { m.dir.RemovePod("a"); m.dir.RemovePod("b") }, "[" + service + "]"},
		{"the Service has", func() { m.dir.RemoveService(nodecache.Name{Namespace: "prod", Name: "users"}) }, "[]"},
	} {
		step.do()
		keys, names := m.sub.Poll(), m.sub.PollServices()
		was := d.Rules()
		changed := d.Apply(keys, names)
		if got := fmt.Sprint(d.List()); got != step.want || changed == slices.Equal(d.Rules(), was) {
			t.Errorf("%s: %s (changed: %t), want %s", step.what, got, changed, step.want)
		}
	}
}

// Otherwise the first calls to a new workload would be refused by kube-proxy instead of waiting.
func TestServiceWhoseCallsWaitIsRedirectedBeforeItsFirstPod(t *testing.T) {
	m := newMesh(t)
	d := resources.NewDestinations(m.dir)
	port := nodecache.ServicePort{Name: "grpc", Port: 80}
	service := *m.serviceWithIP("prod/users", "10.96.0.10", port, nodecache.ServicePort{Name: "metrics", Port: 90})
	service.WaitForReady = time.Minute
	m.dir.UpsertService(&service)
	check := func(what, want string) {
		t.Helper()
		d.Apply(m.sub.Poll(), m.sub.PollServices())
		if got := fmt.Sprint(d.List()); got != want {
			t.Errorf("%s: %s, want %s", what, got, want)
		}
	}
	check("no pod is there yet", "[10.96.0.10:80]")
	m.slices("prod", "users", port, "a")
	m.pod("a", "10.0.0.1", nodecache.Serving)
	check("the first pod is ready", "[10.96.0.10:80 10.0.0.1:1000]")
	m.collect(nodecache.OwnerKey{UID: "rs-a"}, nodecache.PortInfo{Port: 1000, State: nodecache.PortTLS})
	check("it speaks TLS", "[]")
}

// A port that is only named grpc may use TLS, and discovery cannot tell if the pod may not be queried.
func TestPodWithoutCollectIsRedirectedIfItsPortRulesOutTLS(t *testing.T) {
	for _, c := range []struct {
		what string
		pod  func(*nodecache.Common)
		port nodecache.ServicePort
		want string
	}{
		{"named grpc", func(*nodecache.Common) {}, nodecache.ServicePort{Name: "grpc", Port: 80}, "[]"},
		{"grpc probe", func(c *nodecache.Common) {
			c.Hints = []nodecache.GRPCPort{{Port: 1000, Why: "grpc probe", Plaintext: true}}
		}, nodecache.ServicePort{Name: "grpc", Port: 80}, "[10.96.0.10:80 10.0.0.1:1000]"},
		{"appProtocol of the Service", func(*nodecache.Common) {}, nodecache.ServicePort{Name: "api", AppProtocol: "kubernetes.io/h2c", Port: 80}, "[10.96.0.10:80 10.0.0.1:1000]"},
		{"declared", func(c *nodecache.Common) {
			c.Declared = []nodecache.Declared{{Port: 1000, Services: []string{"pkg.A"}}}
		}, nodecache.ServicePort{Name: "api", Port: 80}, "[10.96.0.10:80 10.0.0.1:1000]"},
	} {
		m := newMesh(t)
		d := resources.NewDestinations(m.dir)
		m.serviceWithIP("prod/users", "10.96.0.10", c.port)
		m.slices("prod", "users", c.port, "a")
		m.pod("a", "10.0.0.1", nodecache.Serving)
		pod, _ := m.dir.PodView("a")
		shy, common := *pod.Pod, *pod.Common
		c.pod(&common)
		shy.Common, shy.CollectOff = &common, true
		m.dir.UpsertPod(&shy)
		d.Apply(m.sub.Poll(), m.sub.PollServices())
		if got := fmt.Sprint(d.List()); got != c.want {
			t.Errorf("%s: %s, want %s", c.what, got, c.want)
		}
	}
}

func TestRulesBecomeKnownGRPCWhenThePodResponds(t *testing.T) {
	for _, includesPods := range []bool{true, false} {
		m := newMesh(t)
		d := resources.NewDestinations(m.dir)
		d.IncludePods(includesPods)
		port := nodecache.ServicePort{Name: "grpc", Port: 80}
		m.serviceWithIP("prod/users", "10.96.0.10", port)
		m.slices("prod", "users", port, "a")
		m.dir.UpsertService(&nodecache.KubeService{
			UID: "peers", Namespace: "prod", Name: "peers", Selects: true, Headless: true, BalancesPods: true,
			Ports: []nodecache.ServicePort{port},
		})
		m.slices("prod", "peers", port, "a")
		owner := m.pod("a", "10.0.0.1", nodecache.Serving)
		check := func(want bool) {
			t.Helper()
			changed := d.Apply(m.sub.Poll(), m.sub.PollServices())
			rules := d.Rules()
			if !changed || len(rules) != 2 || !rules[1].Headless || rules[0].KnownGRPC != want || rules[1].KnownGRPC != want {
				t.Errorf("with pods: %t, changed: %t, rules: %+v; want KnownGRPC %t", includesPods, changed, rules, want)
			}
		}
		check(false)
		m.collect(owner, serves(1000, "pkg.A"))
		check(true)
	}
}
