//go:build integration

package publish_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/agent/internal/publish"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/tools"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// object is a JSON object.
type object = map[string]any

// addService adds a Service with port 80, whose only pod has the same name and serves pkg.Cart and pkg.Admin.
func (s *served) addService(t *testing.T, namespace, name string) {
	server := testbed.StartServer(t, name, 0, []string{"pkg.Cart", "pkg.Admin"})
	s.addEmptyService(namespace, name)
	s.directory.UpsertSlice(&nodecache.EndpointSlice{
		UID: namespace + name, Namespace: namespace, Name: name, Service: name,
		Ports:     []nodecache.EndpointPort{{Name: "grpc", Port: uint16(server.Port())}},
		Endpoints: []nodecache.Endpoint{{Addrs: []netip.Addr{netip.MustParseAddr(server.IP())}, Ready: true, Serving: true}},
	})
}

func (s *served) addEmptyService(namespace, name string) {
	s.directory.UpsertService(&nodecache.KubeService{
		UID: namespace + name, Namespace: namespace, Name: name, Type: "ClusterIP",
		Ports: []nodecache.ServicePort{{Name: "grpc", Port: 80}},
	})
}

// setRoute replaces the route of a Service, as the agent would read it.
func (s *served) setRoute(t *testing.T, kind, namespace, service string, rules ...object) *nodecache.Route {
	t.Helper()
	text, err := json.Marshal(object{
		"metadata": object{"namespace": namespace, "name": service, "uid": namespace + service},
		"spec":     object{"parentRefs": []object{{"group": "", "kind": "Service", "name": service}}, "rules": rules},
	})
	if err != nil {
		t.Fatal(err)
	}
	o, err := gateway.Decode(kind, text)
	if err == nil {
		err = o.Err
	}
	if err == nil {
		err = s.directory.UpsertRoute(o.Route)
	}
	if err != nil {
		t.Fatal(err)
	}
	return o.Route
}

func ruleTo(backend string, matches ...object) object {
	return object{"matches": matches, "backendRefs": []object{{"name": backend, "port": 80}}}
}

// breakTables replaces text in all route tables after they have been validated. Both texts have the same length.
func breakTables(isOn func() bool, valid, invalid string) func(*publish.Options) {
	replace := func(r *xds.Resource) *xds.Resource {
		if r.Type != xds.Route || !isOn() {
			return r
		}
		var table routev3.RouteConfiguration
		err := proto.Unmarshal(bytes.ReplaceAll(r.Body.GetValue(), []byte(valid), []byte(invalid)), &table)
		if err == nil {
			r, err = xds.NewResource(r.ID, &table)
		}
		if err != nil {
			panic(err)
		}
		return r
	}
	return func(o *publish.Options) { o.InjectFault(replace) }
}

// grantLeases renews the leases until the test ends, as an agent does.
func (s *served) grantLeases(t *testing.T) {
	s.server.RenewLeases()
	done := make(chan struct{})
	go func() {
		defer close(done)
		for tick := time.Tick(redirection.LeaseInterval / 4); ; {
			select {
			case <-tick:
				s.server.RenewLeases()
			case <-t.Context().Done():
				return
			}
		}
	}()
	t.Cleanup(func() { <-done })
}

// startSidecar starts an Envoy with the readiness listener of an injected sidecar, and returns its startup probe.
func (s *served) startSidecar(t *testing.T, tool string, o bootstrap.Options) (*rig.Envoy, func() error) {
	t.Helper()
	o.ADSSocket, o.ReadyAddress, o.ReadyPort = s.socket, "127.0.0.1", uint16(rig.FreePort(t))
	text, err := bootstrap.Envoy(o)
	if err != nil {
		t.Fatal(err)
	}
	kubelet := &http.Client{Timeout: testbed.Timeout, Transport: &http.Transport{DisableKeepAlives: true}}
	return rig.StartEnvoy(t, string(text), rig.EnvoyOptions{Tool: tool, Refuses: true}), func() error {
		response, err := kubelet.Get(fmt.Sprintf("http://127.0.0.1:%d/", o.ReadyPort))
		if err != nil {
			return err
		}
		return response.Body.Close()
	}
}

// waitRoutes waits until the only client has a status of its route tables for which ok is true.
func (s *served) waitRoutes(t *testing.T, ok func(ads.TypeStatus) bool) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		clients := s.server.Clients()
		if len(clients) != 1 {
			return fmt.Errorf("%d clients", len(clients))
		}
		if status := clients[0].Types["rds"]; !ok(status) {
			return fmt.Errorf("%+v, with the rejection %+v", status, status.Nack)
		}
		return nil
	})
}

func TestRuleThatEnvoyRejectsFailsOnlyItsOwnCalls(t *testing.T) {
	for _, c := range []struct{ tool, api string }{{"envoy", "delta"}, {tools.Envoy137, "delta"}, {"envoy", "sotw"}} {
		t.Run(c.tool+" "+c.api, func(t *testing.T) {
			s := serveManually(t, breakTables(func() bool { return true }, `\p{Greek}`, `\p{Digit}`))
			s.grantLeases(t)
			s.addService(t, "shop", "cart")
			s.addService(t, "shop", "canary")
			s.addService(t, "tenant", "api")
			setCart := func(backend string) {
				s.setRoute(t, gateway.GRPCRoute, "shop", "cart", ruleTo(backend))
				s.publisher.PublishChanges()
			}
			setTenant := func(expression string) {
				match := object{
					"method":  object{"service": "pkg.Admin"},
					"headers": []object{{"name": "content-type", "type": "RegularExpression", "value": expression}},
				}
				s.setRoute(t, gateway.GRPCRoute, "tenant", "api", ruleTo("api"), ruleTo("api", match))
				s.publisher.PublishChanges()
			}
			dial := func(authority string) *grpc.ClientConn {
				return testbed.Dial(t, fmt.Sprintf("passthrough:127.0.0.1:%d", s.egressPort), grpc.WithAuthority(authority))
			}
			const named = `rule 1 of GRPCRoute tenant/api, whose calls fail: `
			isNamed := func(s ads.TypeStatus) bool { return s.Nack != nil && strings.HasPrefix(s.Nack.Error, named) }
			checkCalls := func(backend string) {
				t.Helper()
				for service, want := range map[string]string{"cart.shop:80": backend, "api.tenant:80": "api"} {
					if got, err := testbed.Call(t, dial(service), "pkg.Cart"); got != want {
						t.Errorf("the call to %s reached %q: %v", service, got, err)
					}
				}
				_, err := testbed.Call(t, dial("api.tenant:80"), "pkg.Admin")
				if status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "rule 1 of GRPCRoute tenant/api") {
					t.Errorf("a call of the rejected rule: %v", err)
				}
			}

			setCart("cart")
			running, probe := s.startSidecar(t, c.tool, bootstrap.Options{NodeID: "shop/web-1", API: c.api})
			running.WaitFor(t, testbed.Timeout, probe)
			_, stop := testbed.CallConstantly(t, dial("cart.shop:80"), "pkg.Cart")
			setTenant(`\p{Greek}+`)
			s.waitRoutes(t, isNamed)
			setCart("canary")
			testbed.WaitAnsweredBy(t, dial("cart.shop:80"), "pkg.Cart", "canary")
			stop()
			checkCalls("canary")
			if log := s.serverLog.String(); !strings.Contains(log, named) {
				t.Errorf("the log does not name the rule:\n%s", log)
			}
			running.Stop()

			t.Log("a new sidecar in another namespace serves calls as soon as it passes its probe")
			started, probe := s.startSidecar(t, c.tool, bootstrap.Options{NodeID: "billing/web-2", API: c.api})
			started.WaitFor(t, testbed.Timeout, probe)
			if c.api == "sotw" { // which has no lease
				testbed.WaitAnsweredBy(t, dial("cart.shop:80"), "pkg.Cart", "canary")
			}
			checkCalls("canary")
			s.waitRoutes(t, isNamed)

			setTenant(`.+`)
			testbed.WaitAnsweredBy(t, dial("api.tenant:80"), "pkg.Admin", "api")
			s.waitRoutes(t, func(s ads.TypeStatus) bool { return s.Nack == nil })
		})
	}
}

func TestFirstCallWhoseRulesAreRejectedSkipsNoRule(t *testing.T) {
	var isTableBroken atomic.Bool
	breakRule := breakTables(func() bool { return true }, `\p{Greek}`, `\p{Digit}`)
	for name, fault := range map[string]func(*publish.Options){
		"rule": breakRule, "table": breakTables(isTableBroken.Load, "NAMESPACE, MODE = ", "NAMESPACE, MODE ! "),
	} {
		t.Run(name, func(t *testing.T) {
			s := serveWith(t, resources.Options{MaxPreloadedBackends: -1}, fault)
			s.grantLeases(t)
			s.addService(t, "tenant", "api")
			s.addService(t, "tenant", "canary")
			match := object{"headers": []object{{"name": "content-type", "type": "RegularExpression", "value": `\p{Greek}|.+`}}}
			s.setRoute(t, gateway.GRPCRoute, "tenant", "api", ruleTo("canary", match))
			s.publisher.PublishChanges()
			e, probe := s.startSidecar(t, "envoy", bootstrap.Options{NodeID: "shop/web-1"})
			e.WaitFor(t, testbed.Timeout, probe)
			isTableBroken.Store(true)
			defer isTableBroken.Store(false)

			conn := testbed.Dial(t, fmt.Sprintf("passthrough:127.0.0.1:%d", s.egressPort), grpc.WithAuthority("api.tenant:80"))
			result := make(chan string, 1)
			go func() {
				pod, err := testbed.Call(t, conn, "pkg.Cart")
				result <- pod + status.Convert(err).Message()
			}()
			want := "the sidecar rejected rule 0 of GRPCRoute tenant/api"
			if name == "table" { // the call waits for a table that the sidecar accepts
				s.waitRoutes(t, func(s ads.TypeStatus) bool { return len(s.Withheld) > 0 })
				isTableBroken.Store(false)
				s.setRoute(t, gateway.GRPCRoute, "tenant", "api", ruleTo("canary"))
				s.publisher.PublishChanges()
				want = "canary"
			}
			if got := <-result; got != want {
				t.Errorf("the first call got %q, want %q", got, want)
			}
		})
	}
}

func TestSidecarWithoutARouteTableFailsItsProbe(t *testing.T) {
	for _, c := range []struct{ tool, then string }{
		{"envoy", "the table is fixed"}, {"envoy", "the agent stops"}, {tools.Envoy137, "the table is fixed"},
	} {
		t.Run(c.tool+" until "+c.then, func(t *testing.T) {
			var isFixed atomic.Bool
			isBroken := func() bool { return !isFixed.Load() }
			s := serveManually(t, breakTables(isBroken, "NAMESPACE, MODE = ", "NAMESPACE, MODE ! ")) // in the default route
			s.grantLeases(t)
			s.addService(t, "shop", "cart")
			s.publisher.PublishChanges()
			e, probe := s.startSidecar(t, c.tool, bootstrap.Options{NodeID: "shop/web-1", Redirect: true})
			s.waitRoutes(t, func(s ads.TypeStatus) bool { return len(s.Withheld) > 0 })
			e.WaitReady(t, testbed.Timeout) // Envoy itself is satisfied with a rejection
			for range 10 {
				if probe() == nil {
					t.Fatal("the sidecar passed its startup probe")
				}
			}
			if c.then == "the agent stops" {
				s.stop()
			} else {
				isFixed.Store(true)
				s.setRoute(t, gateway.GRPCRoute, "shop", "cart", ruleTo("cart"))
				s.publisher.PublishChanges()
			}
			e.WaitFor(t, testbed.Timeout, probe)
		})
	}
}
