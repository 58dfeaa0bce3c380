//go:build integration

package scale_test

import (
	"cmp"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/fakecluster"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// manyRoutes is more than sidecars preload.
const manyRoutes = 100

// canary is a Service whose route splits its calls, and mirrors them.
type canary struct{ parent, stable, next, mirror *fakecluster.Service }

func newCanaryNode(t *testing.T, args ...string) (*node, canary) {
	n := newNode(t)
	n.serve("")
	n.addUnrelated(manyRoutes, 1, manyRoutes)
	add := func(name string) *fakecluster.Service { return n.cluster.AddService("other", name, 1) }
	c := canary{add("cart"), add("stable"), add("next"), add("mirror")}
	stable, next := c.stable.Ref(), c.next.Ref()
	stable["weight"], next["weight"] = 3, 1
	c.parent.Route(object{
		"backendRefs": []object{stable, next},
		"filters":     []object{{"type": "RequestMirror", "requestMirror": object{"backendRef": c.mirror.Ref()}}},
	})
	n.start(args...)
	return n, c
}

func (c canary) checkSplit(t *testing.T, conn *grpc.ClientConn, calls int) {
	t.Helper()
	shares := map[string]float64{c.stable.Pods[0].IP: 0.75, c.next.Pods[0].IP: 0.25}
	counts := mustCall(t, conn, calls)
	if must(t, rig.CheckShares(counts, shares)); len(counts) != len(shares) {
		t.Errorf("calls skipped the route: %v", counts)
	}
}

// waitBackends waits until a sidecar has the endpoints of exactly these backends.
func (c caller) waitBackends(want ...*fakecluster.Service) {
	c.T.Helper()
	rig.Eventually(c.T, testbed.Timeout, func() error {
		text := c.Envoy.Admin(c.T, "/clusters")
		got := regexp.MustCompile(`(?m)^backend/\S+::added_via_api`).FindAllString(text, -1)
		isMissing := func(s *fakecluster.Service) bool { return !strings.Contains(text, "::"+s.Pods[0].IP+":") }
		if len(got) != len(want) || slices.ContainsFunc(want, isMissing) {
			return fmt.Errorf("the sidecar has %q, want %d backends", got, len(want))
		}
		return nil
	})
}

func TestRulesOnDemandKeepTheirSplitAndMirror(t *testing.T) {
	for name, dial := range ways {
		t.Run(name, func(t *testing.T) {
			const calls = 400
			n, routed := newCanaryNode(t)
			c := n.addWeb()
			c.waitBackends()
			routed.checkSplit(t, dial(c, routed.parent), calls)
			rig.Until(t, testbed.Timeout, "all calls are mirrored", func() bool { return n.receivedBy(routed.mirror) == calls })
			c.waitBackends(routed.stable, routed.next)

			// Envoy does not request a name again.
			for range 2 {
				routed.parent.Unroute()
				c.waitBackends()
				routed.parent.Route(object{"backendRefs": []object{routed.stable.Ref()}})
				c.waitBackends(routed.stable)
				n.start()
			}
		})
	}
}

func TestKnownUpstreamsKeepTheirRoutesWithoutAnAgent(t *testing.T) {
	n, routed := newCanaryNode(t)
	called := n.addWeb()
	mustCall(t, called.dial(routed.parent), 1)
	t.Run("earlier pod", func(t *testing.T) {
		mustCall(t, n.addCaller(t, fakecluster.Pod{Namespace: "learns"}).dial(routed.parent), 1)
	})
	n.start() // forgets the rules of namespaces without sidecars
	callers := map[string]caller{
		"called once":   called,
		"learned":       n.addCaller(t, fakecluster.Pod{Namespace: "learns"}),
		"own namespace": n.addCaller(t, fakecluster.Pod{Namespace: "other"}),
		"declared": n.addCaller(t, fakecluster.Pod{
			Namespace: "declares", Annotations: map[string]string{annotations.Upstreams: routed.parent.Authority()},
		}),
	}
	for _, c := range callers {
		c.waitBackends(routed.stable, routed.next)
	}
	stranger := n.addCaller(t, fakecluster.Pod{Namespace: "strange"})
	conn := stranger.dial(routed.parent)
	n.agent.Stop()
	waiting := make(chan string, 1)
	go func() {
		ip, err := call(conn, 0)
		waiting <- cmp.Or(ip, fmt.Sprint(err))
	}()
	for name, c := range callers {
		t.Run(name, func(t *testing.T) { routed.checkSplit(t, c.dial(routed.parent), 80) })
	}
	n.start()
	if got := <-waiting; got != routed.stable.Pods[0].IP && got != routed.next.Pods[0].IP {
		t.Errorf("a first call without an agent got %s, want it to wait for its route", got)
	}
}

func TestAllRoutesCanBePreloaded(t *testing.T) {
	n, routed := newCanaryNode(t, "--preload-all-routes")
	conn := n.addWeb().dial(routed.parent)
	n.agent.Stop()
	routed.checkSplit(t, conn, 100)
}

func TestCallsThatARouteFailsDoNotWaitForABackend(t *testing.T) {
	n := newNode(t)
	n.serve("")
	n.addUnrelated(manyRoutes, 1, manyRoutes)
	invalid, unmatched := n.cluster.AddService("other", "invalid", 1), n.cluster.AddService("other", "unmatched", 1)
	invalid.Route(object{"backendRefs": []object{invalid.Ref(), {"name": "missing", "port": 1, "weight": 1000000}}})
	unmatched.Route(object{"matches": []object{{"method": object{"service": "other.Service"}}}, "backendRefs": []object{unmatched.Ref()}})
	n.start()
	c := n.addWeb()
	for s, want := range map[*fakecluster.Service]codes.Code{invalid: codes.Unavailable, unmatched: codes.Unimplemented} {
		for range 2 {
			if _, err := call(c.dial(s), 0); status.Code(err) != want {
				t.Errorf("%s: got %v, want %v", s.Name, err, want)
			}
		}
	}
}

func TestWorkloadCanKeepIdleHTTPConnections(t *testing.T) {
	n := newNode(t)
	n.serveHTTP(":8080", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { w.Header().Set("From", r.RemoteAddr) }))
	add := func(name string, settings map[string]string) *fakecluster.Service {
		return n.cluster.AddService("shop", name, 1, func(s *fakecluster.Service) {
			s.PortName, s.Port, s.Annotations = "http", 8080, settings
		}).Route()
	}
	usual, patient := add("usual", nil), add("patient", map[string]string{annotations.HTTPIdleTimeout: "5m"})
	n.start()
	c := n.addWeb()
	c.dial(usual)
	web := &http.Client{Transport: &http.Transport{DialContext: c.Network.Dial}}
	defer web.CloseIdleConnections()
	connection := func(s *fakecluster.Service) string {
		response, err := web.Get("http://" + s.Address())
		must(t, err)
		defer response.Body.Close()
		return response.Header.Get("From")
	}
	kept, closed := connection(patient), connection(usual)
	rig.Until(t, testbed.Timeout, "the default timeout closes a connection", func() bool {
		time.Sleep(2 * time.Second)
		return connection(usual) != closed
	})
	if got := connection(patient); got != kept || got == "" {
		t.Errorf("the requests came from %q and %q, want one connection", kept, got)
	}
}
