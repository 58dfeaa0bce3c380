//go:build integration

package restarts_test

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

// WaitClientsServed waits until the agent serves clients. Some owners may not be collected yet.
func WaitClientsServed(a *testbed.Agent) {
	a.T.Helper()
	rig.Eventually(a.T, testbed.Timeout, func() error {
		if s := a.Status(); s.Gate != "open" {
			return fmt.Errorf("the agent does not answer clients: %s", s.Reason)
		}
		return nil
	})
}

func TestAgentServesAgainAfterEachKill(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	w.Serve("web-1-a", []string{"shop.Web"})
	w.Write()
	for range 10 {
		a := s.StartAgent(t, "--source", w.Source()).WaitReady()
		c := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true})
		c.MustSubscribe(xds.Cluster)
		c.WaitResources(xds.Cluster, "prod/shop.Web")
		a.Kill()
		_ = c.WaitEnd()
	}
	a := s.StartAgent(t, "--source", w.Source()).WaitReady()
	a.Stop()
	for _, dir := range []string{filepath.Dir(s.ADSSocket), filepath.Dir(s.AdminSocket)} {
		entries, err := os.ReadDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range entries {
			// Lock files stay. If an agent removed one, two others could hold locks on different
			// files of the same name.
			if !strings.HasSuffix(e.Name(), ".lock") {
				t.Errorf("the agent left %s in %s", e.Name(), dir)
			}
		}
	}
}

func TestSecondAgentOnTheSameSocketIsRefused(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	w.Serve("web-1-a", []string{"shop.Web"})
	w.Write()
	first := s.StartAgent(t, "--source", w.Source()).WaitReady()
	c := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true})
	c.MustSubscribe(xds.Cluster)
	c.WaitResources(xds.Cluster, "prod/shop.Web")

	elsewhere := *s
	elsewhere.AdminSocket = filepath.Join(filepath.Dir(s.ADSSocket), "..", "other", "admin.sock")
	for name, second := range map[string]*testbed.Node{"same admin path": s, "another admin path": &elsewhere} {
		out, errs, code := testbed.RunCommand(t, second.AgentArgs("--source", w.Source())...)
		if code != 1 || out != "" || strings.Count(errs, "\n") != 1 {
			t.Errorf("%s: exit %d, stdout %q, stderr %q, want one line and exit 1", name, code, out, errs)
		}
		if pid := fmt.Sprintf("pid %d", first.Process.Process.Pid); !strings.Contains(errs, pid) || !strings.Contains(errs, s.ADSSocket) {
			t.Errorf("%s: %q does not name %s and %s", name, errs, pid, s.ADSSocket)
		}
	}
	if _, err := os.Stat(elsewhere.AdminSocket); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the refused agent left its admin socket: %v", err)
	}
	p, _ := w.Serve("cart-1-a", []string{"shop.Cart"})
	w.Write()
	c.WaitResources(xds.Cluster, "prod/shop.Cart", "prod/shop.Web")
	first.WaitReady()
	w.Remove(p)
	w.Write()

	first.Kill()
	elsewhere.StartAgent(t, "--source", w.Source()).WaitReady()
}

func TestRestartSendsADeltaClientOnlyChanges(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	w.Serve("web-1-a", []string{"shop.Web", "shop.Admin"})
	cart, _ := w.Serve("cart-1-a", []string{"shop.Cart"})
	w.Write()
	a := s.StartAgent(t, "--source", w.Source()).WaitReady()
	clusters := []string{"prod/shop.Admin", "prod/shop.Cart", "prod/shop.Web"}
	before := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true})
	before.SubscribeAll(clusters...)
	before.WaitResources(xds.Cluster, clusters...)
	before.WaitResources(xds.Endpoint, clusters...)
	before.WaitResources(xds.Listener, "egress")
	before.WaitResources(xds.Route, "egress")
	a.Kill()
	_ = before.WaitEnd()

	a = s.StartAgent(t, "--source", w.Source()).WaitLive()
	after := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true, Memory: before.Memory()})
	after.SubscribeAll(clusters...)
	a.WaitReady()
	fresh := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true})
	fresh.SubscribeAll(clusters...)
	fresh.WaitResources(xds.Endpoint, clusters...)
	fresh.WaitResources(xds.Listener, "egress")
	fresh.WaitResources(xds.Route, "egress")
	if was, is := before.Versions(), fresh.Versions(); !maps.Equal(was, is) {
		t.Errorf("versions were %v, are %v after the restart", was, is)
	}
	// This change is sent after anything that the restart itself could have caused.
	w.Add(testbed.NewPod("cart-1-b", testbed.NextAddr(), int(cart.Spec.Containers[0].Ports[0].ContainerPort)))
	w.Write()
	port := cart.Spec.Containers[0].Ports[0].ContainerPort
	after.WaitEndpoints("prod/shop.Cart", fmt.Sprintf("%s:%d", cart.Status.PodIP, port), fmt.Sprintf("%s:%d", w.Pods[2].Status.PodIP, port))
	// The client updates its memory a moment before it records the response.
	after.WaitUntil(func() error {
		if len(after.Changes()) == 0 {
			return errors.New("the client was sent nothing")
		}
		return nil
	})
	if got := after.Changes(); !slices.Equal(got, []string{"eds prod/shop.Cart"}) {
		t.Errorf("the client was sent %v, want only the changed endpoints", got)
	}
}

func TestRestartRemovesServicesThatAreGone(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	r := testbed.NewReflection()
	w.Serve("web-1-a", []string{"shop.Web"}, r.ServerOption())
	gone, _ := w.Serve("old-1-a", []string{"shop.Old"})
	w.Write()
	a := s.StartAgent(t, "--source", w.Source()).WaitReady()
	before := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true})
	before.SubscribeAll("prod/shop.Old", "prod/shop.Web")
	before.WaitResources(xds.Endpoint, "prod/shop.Old", "prod/shop.Web")
	a.Kill()
	_ = before.WaitEnd()

	w.Remove(gone)
	w.Write()
	r.Hold()
	s.StartAgent(t, "--source", w.Source()).WaitLive()
	after := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true, Memory: before.Memory()})
	after.SubscribeAll("prod/shop.Old", "prod/shop.Web")
	rig.Eventually(t, testbed.Timeout, func() error {
		if r.Streams() < 2 {
			return errors.New("the owner is not queried yet")
		}
		return nil
	})
	if got := after.Changes(); len(got) != 0 {
		t.Errorf("before the owner was collected the client was sent %v", got)
	}
	r.Release()
	after.WaitResources(xds.Cluster, "prod/shop.Web")
	after.WaitResources(xds.Endpoint, "prod/shop.Web")
	if got := after.Changes(); !slices.Equal(got, []string{"cds -prod/shop.Old", "eds -prod/shop.Old"}) {
		t.Errorf("the client was sent %v, want only the removals", got)
	}
}

func TestHangingReflectionAfterARestartRemovesNothing(t *testing.T) {
	// The agent answers clients once it has queried every owner, or after a time limit. With one
	// collect at a time the time limit comes first. With 16 all owners are queried before it.
	for _, limit := range []string{"1", "16"} {
		t.Run("collect-limit="+limit, func(t *testing.T) { t.Parallel(); testHangingReflection(t, limit) })
	}
}

func testHangingReflection(t *testing.T, limit string) {
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	r := testbed.NewReflection()
	var clusters []string
	for _, x := range []string{"a", "b", "c", "d"} {
		w.Serve(x+"-1-x", []string{"shop." + x}, r.ServerOption())
		clusters = append(clusters, "prod/shop."+x)
	}
	w.Write()
	a := s.StartAgent(t, "--source", w.Source()).WaitReady()
	delta := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true})
	delta.SubscribeAll(clusters...)
	delta.WaitResources(xds.Endpoint, clusters...)
	delta.WaitResources(xds.Route, "egress")
	sotw := testbed.ConnectADS(t, s.ADSSocket, client.Options{})
	sotw.SubscribeAll(clusters...)
	sotw.WaitResources(xds.Endpoint, clusters...)
	sotw.WaitResources(xds.Route, "egress")
	a.Kill()
	_ = delta.WaitEnd()
	_ = sotw.WaitEnd()

	r.Hold()
	a = s.StartAgent(t, "--source", w.Source(), "--collect-limit", limit).WaitLive()
	held := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true, Memory: delta.Memory()})
	held.SubscribeAll(clusters...)
	early := testbed.ConnectADS(t, s.ADSSocket, client.Options{Memory: sotw.Memory()})
	early.SubscribeAll(clusters...)
	fresh := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true})
	fresh.MustSubscribe(xds.Listener)
	fresh.MustSubscribe(xds.Cluster)
	if code, body, err := a.Get("/ready"); err != nil || code != http.StatusServiceUnavailable {
		t.Errorf("/ready with reflection hanging: %d %s %v", code, body, err)
	}
	checkUnavailable(t, early)
	WaitClientsServed(a)
	fresh.WaitResources(xds.Listener, "egress")
	fresh.WaitUntil(func() error {
		if len(fresh.ReceivedOf(xds.Cluster)) == 0 {
			return errors.New("a client without resources is not answered")
		}
		return nil
	})
	a.WaitLogged(" after=") // part of both messages that report readiness
	if by := strings.Contains(a.Log.String(), "discovery is incomplete"); by != (limit == "1") {
		t.Errorf("the agent answers clients because of the time limit: %v, want %v", by, !by)
	}
	late := testbed.ConnectADS(t, s.ADSSocket, client.Options{Memory: sotw.Memory()})
	late.SubscribeAll(clusters...)
	checkUnavailable(t, late)
	if got := held.Changes(); len(got) != 0 {
		t.Errorf("the delta client was sent %v", got)
	}
	if code, body, err := a.Get("/ready"); err != nil || code != http.StatusOK || !strings.Contains(body, "discovery pending for") {
		t.Errorf("/ready once clients are answered: %d %s %v", code, body, err)
	}
	r.Release()
	a.Kill()

	s.StartAgent(t, "--source", w.Source()).WaitReady()
	again := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true, Memory: held.Memory()})
	again.SubscribeAll(clusters...)
	whole := testbed.ConnectADS(t, s.ADSSocket, client.Options{Memory: sotw.Memory()})
	whole.SubscribeAll(clusters...)
	w.Serve("e-1-x", []string{"shop.e"})
	w.Write()
	all := append(slices.Clone(clusters), "prod/shop.e")
	again.WaitResources(xds.Cluster, all...)
	whole.WaitResources(xds.Cluster, all...)
	if got := again.Changes(); !slices.Equal(got, []string{"cds prod/shop.e"}) {
		t.Errorf("the delta client was sent %v, want only the new cluster", got)
	}
}

// checkUnavailable waits until a SotW stream ends, and checks that it got no resources. Each SotW
// response for clusters removes the clusters that it lacks.
func checkUnavailable(t *testing.T, c *testbed.ADSClient) {
	t.Helper()
	if err := c.WaitEnd(); status.Code(err) != codes.Unavailable {
		t.Errorf("the SotW stream ended with %v, want UNAVAILABLE", err)
	}
	if got := c.Changes(); len(got) != 0 {
		t.Errorf("a SotW client that names a version was sent %v", got)
	}
	for _, r := range c.ReceivedOf(xds.Cluster) {
		t.Errorf("a SotW client that names a version was sent clusters %v", r.Names())
	}
}

// A hung server still accepts connections, because the kernel does. The agent must preserve its clients' resources, and
// collect the owner once the server responds again.
func TestServerThatRecoversIsCollectedAgain(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	_, web := w.Serve("web-1-a", []string{"shop.Web"})
	w.Serve("cart-1-a", []string{"shop.Cart"})
	w.Write()
	clusters := []string{"prod/shop.Cart", "prod/shop.Web"}
	a := s.StartAgent(t, "--source", w.Source()).WaitReady()
	delta := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true})
	delta.SubscribeAll(clusters...)
	delta.WaitResources(xds.Endpoint, clusters...)
	sotw := testbed.ConnectADS(t, s.ADSSocket, client.Options{})
	sotw.SubscribeAll(clusters...)
	sotw.WaitResources(xds.Endpoint, clusters...)
	a.Kill()
	_ = delta.WaitEnd()
	_ = sotw.WaitEnd()

	web.Stop()
	silent, err := net.Listen("tcp", web.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	a = s.StartAgent(t, "--source", w.Source()).WaitLive()
	held := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true, Memory: delta.Memory()})
	held.SubscribeAll(clusters...)
	sotwEarly := testbed.ConnectADS(t, s.ADSSocket, client.Options{Memory: sotw.Memory()})
	sotwEarly.SubscribeAll(clusters...)
	WaitClientsServed(a)
	rig.Eventually(t, testbed.Timeout, func() error {
		if n := a.Status().Owners["failed"]; n != 1 {
			return fmt.Errorf("%d owners have failed", n)
		}
		return nil
	})
	fresh := testbed.ConnectADS(t, s.ADSSocket, client.Options{})
	fresh.MustSubscribe(xds.Cluster)
	fresh.WaitResources(xds.Cluster, "prod/shop.Cart")
	if got := held.Changes(); len(got) != 0 {
		t.Errorf("the delta client was sent %v", got)
	}
	if got := sotwEarly.ReceivedOf(xds.Cluster); len(got) != 0 {
		t.Errorf("the SotW client was sent clusters %v", got)
	}
	silent.Close()
	back, err := demo.StartSample("web-1-a", web.Addr(), []string{"shop.Web"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(back.Stop)
	fresh.WaitResources(xds.Cluster, clusters...)
	again := testbed.ConnectADS(t, s.ADSSocket, client.Options{Memory: sotw.Memory()})
	again.MustSubscribe(xds.Cluster)
	w.Serve("new-1-a", []string{"shop.New"})
	w.Write()
	all := append(slices.Clone(clusters), "prod/shop.New")
	held.WaitResources(xds.Cluster, all...)
	again.WaitResources(xds.Cluster, all...)
	rig.Eventually(t, testbed.Timeout, func() error { // the client has a resource before the response is recorded
		if got := held.Changes(); !slices.Equal(got, []string{"cds prod/shop.New"}) {
			return fmt.Errorf("the delta client was sent %v, want only the new cluster", got)
		}
		return nil
	})
	for _, r := range sotwEarly.ReceivedOf(xds.Cluster) {
		if !slices.Contains(r.Names(), "prod/shop.Web") {
			t.Errorf("the SotW client was sent clusters %v", r.Names())
		}
	}
}

func TestPodsAreListedWhileTheirOwnerIsCollected(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	r := testbed.NewReflection()
	r.Hold()
	want := []string{}
	for i := range 10 {
		id := fmt.Sprintf("web-1-%d", i)
		w.Serve(id, []string{"shop.Web"}, r.ServerOption())
		want = append(want, "prod/"+id)
	}
	w.Write()
	a := s.StartAgent(t, "--source", w.Source()).WaitLive()
	rig.Eventually(t, testbed.Timeout, func() error {
		if r.Streams() == 0 {
			return errors.New("the owner is not queried yet")
		}
		return nil
	})
	rig.Until(t, testbed.Timeout, "the agent has read all pods", func() bool { return a.Status().Source.Synced })
	owners := a.Owners()
	if len(owners) != 1 || !slices.Equal(owners[0].Pods, want) || owners[0].Knowledge != "collecting" {
		t.Errorf("owners during the collect: %+v", owners)
	}
	code, body, err := a.Get("/ready")
	if err != nil || code != http.StatusServiceUnavailable || !strings.Contains(body, "prod/ReplicaSet/web-1 (collecting)") {
		t.Errorf("/ready during the collect: %d %s %v", code, body, err)
	}
	if s := a.Status(); s.Pods != 10 || s.Gate != "closed" || s.Owners["collecting"] != 1 {
		t.Errorf("status during the collect: %+v", s)
	}
	r.Release()
	a.WaitReady()
	if n := r.Streams(); n != 1 {
		t.Errorf("%d reflection streams, want 1", n)
	}
	if o := a.Owners(); len(o) != 1 || o[0].Knowledge != "known" || !slices.Equal(o[0].Services, []string{"shop.Web"}) {
		t.Errorf("owners after the collect: %+v", o)
	}
	if s := a.Services(); len(s) != 1 || len(s[0].Endpoints) != 10 {
		t.Errorf("services after the collect: %+v", s)
	}
}
