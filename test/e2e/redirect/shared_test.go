//go:build integration

package redirect_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds/resources"
)

const (
	usersIP      = "10.96.0.10"
	usersAddress = usersIP + ":80"
	// sharedSuffix ends the name of the cluster for all gRPC calls to a destination.
	sharedSuffix = "/grpc.health.any"
)

// redirectedClusters returns the part after the redirect address of each cluster for redirected calls, sorted.
func redirectedClusters(c *testbed.Caller) string {
	var names []string
	for line := range strings.Lines(c.Envoy.Admin(c.T, "/clusters")) {
		if name, _, ok := strings.Cut(line, "::observability_name::"); ok && resources.IsRedirected(name) {
			names = append(names, strings.TrimLeft(strings.TrimPrefix(name, "to/"), "0123456789."))
		}
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

// rollout replaces the pods behind the Service users.
type rollout struct {
	*testbed.RedirectNode
	count int
}

// start starts a server, and returns a pod that declares its services. A sidecar then learns of the endpoint and of its
// services in the same update, which is the hardest case.
func (r *rollout) start(id string, services ...string) *corev1.Pod {
	r.count++
	p := r.ServeAt(id, fmt.Sprint("10.77.5.", r.count), services...)
	p.Annotations = map[string]string{"fingerpost.dev/services": "50051=" + strings.Join(services, ",")}
	return p
}

func (r *rollout) setEndpoints(pods ...*corev1.Pod) {
	r.Objects = nil
	r.AddService("users", []string{usersIP}, pods...)
	r.Write()
}

// The servers keep running, so a call fails only if it reaches a pod that lacks its service.
func TestRolloutThatChangesServicesLosesNoCall(t *testing.T) {
	r := &rollout{RedirectNode: testbed.NewRedirectNode(t)}
	first := r.start("users-1-a", "shop.Kept", "shop.Moved", "shop.Removed")
	r.setEndpoints(first)
	busy, idle := r.NewCaller("busy-1-a", "10.77.6.1"), r.NewCaller("idle-1-a", "10.77.6.2")
	late := r.NewCaller("late-1-a", "10.77.6.3")
	r.StartHostServer("directly", usersAddress, "shop.Kept")
	agent := r.StartRedirectingAgent()
	for _, c := range []*testbed.Caller{busy, idle} {
		c.StartSidecar()
		WaitAnsweredBy(c, usersAddress, "shop.Kept", "users-1-a")
	}
	conn, stops := busy.Dial(usersAddress, "users"), map[string]func(){}
	call := func(service string) {
		answered, stop := testbed.CallConstantly(t, conn, service)
		t.Cleanup(stop)
		testbed.WaitMoreCalls(t, answered)
		stops[service] = stop
	}
	for _, service := range []string{"shop.Kept", "shop.Moved", "shop.Removed"} {
		call(service)
	}
	if got := redirectedClusters(busy); got != sharedSuffix {
		t.Errorf("calls to three services use the clusters %q, want one", got)
	}

	// A revision adds a service and removes one, and another workload takes over a third.
	second, other := r.start("users-2-a", "shop.Added", "shop.Kept"), r.start("other-1-a", "shop.Moved")
	r.setEndpoints(first, second, other)
	waitAmong(t, conn, "shop.Kept", "users-2-a")
	waitAmong(t, conn, "shop.Moved", "other-1-a")
	call("shop.Added")

	// The first call of a sidecar that never used the shared cluster reaches the right pod.
	late.StartSidecar()
	for service, want := range map[string]string{"shop.Added": "users-2-a", "shop.Removed": "users-1-a"} {
		if got, err := CallOnNewConnections(late, usersAddress, service); err != nil || got != want {
			t.Errorf("first calls to %s are answered by %q, want %q: %v", service, got, want, err)
		}
	}

	// A sidecar that made no call since the change does not need the agent.
	rig.Eventually(t, testbed.Timeout, func() error {
		if got := redirectedClusters(idle); !strings.Contains(got, "/shop.Kept") {
			return fmt.Errorf("the idle sidecar has the clusters %q", got)
		}
		if tables := idle.Envoy.Admin(t, "/config_dump?resource=dynamic_route_configs"); !strings.Contains(tables, `/shop.Kept\"] = true`) {
			return errors.New("the idle sidecar would send the calls to the ClusterIP")
		}
		return nil
	})
	agent.Stop()
	WaitAnsweredBy(idle, usersAddress, "shop.Kept", "users-1-a users-2-a")
	r.StartRedirectingAgent()

	stops["shop.Removed"]()
	r.setEndpoints(second, other)
	WaitAnsweredBy(late, usersAddress, "shop.Kept", "users-2-a")

	// The last revision serves everything, so calls return to the shared cluster.
	third := r.start("users-3-a", "shop.Added", "shop.Kept", "shop.Moved")
	r.setEndpoints(second, other, third)
	waitAmong(t, conn, "shop.Moved", "users-3-a")
	r.setEndpoints(third)
	rig.Eventually(t, testbed.Timeout, func() error {
		if dump := busy.Envoy.Admin(t, "/config_dump?resource=dynamic_route_configs"); strings.Contains(dump, `"by-service"`) {
			return fmt.Errorf("the destination is still split:\n%s", dump)
		}
		return nil
	})
	for _, service := range []string{"shop.Added", "shop.Kept", "shop.Moved"} {
		WaitAnsweredBy(busy, usersAddress, service, "users-3-a")
		stops[service]()
	}
}

// waitAmong waits until the pod answers a call. No call may fail meanwhile.
func waitAmong(t *testing.T, conn *grpc.ClientConn, service, pod string) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		who, err := testbed.Call(t, conn, service)
		if err != nil {
			t.Fatalf("%s: %v", service, err)
		}
		if who != pod {
			return fmt.Errorf("%s is answered by %s, want %s", service, who, pod)
		}
		return nil
	})
}

// A port that serves both gRPC and HTTP, as etcd's does, receives each request in the protocol that the caller chose.
func TestContentTypeDecidesWhatIsGRPC(t *testing.T) {
	r := &rollout{RedirectNode: testbed.NewRedirectNode(t)}
	var protocols http.Protocols
	protocols.SetHTTP1(true)
	protocols.SetUnencryptedHTTP2(true)
	serve := func(id, ip, service string) *corev1.Pod {
		r.Network.Claim(t, ip)
		l := rig.Listen(t, r.Network, ip+":50051")
		server := &http.Server{Protocols: &protocols, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprint(w, r.Proto, " ", r.URL.Path, r.Header.Values(resources.RedirectHeader))
		})}
		t.Cleanup(func() { server.Close() })
		go func() { _ = server.Serve(l) }()
		p := r.Add(testbed.NewPod(id, ip, 50051))
		p.Annotations = map[string]string{"fingerpost.dev/services": "50051=" + service}
		return p
	}
	a, b := serve("users-1-a", "10.77.5.1", "shop.Users"), serve("other-1-a", "10.77.5.2", "shop.Other")
	r.AddService("users", []string{usersIP}, a)
	r.AddService("split", []string{"10.96.0.11"}, a, b)
	c := r.NewCaller("one-1-a", "10.77.6.1")
	agent := r.StartRedirectingAgent()
	c.StartSidecar()
	for _, addr := range []string{usersAddress, "10.96.0.11:80"} {
		waitGet(c, addr, "users", "/health", "200 HTTP/1.1 /health[]")
		for _, row := range []struct {
			http2                     bool
			contentType, path, arrive string
		}{
			{false, "", "/debug/vars", "HTTP/1.1"},
			{false, "application/json", "/v3/watch", "HTTP/1.1"},
			{true, "application/json", "/v3/watch", "HTTP/2.0"},
			{false, "application/grpc-web", "/shop.Users/Say", "HTTP/1.1"},
			{false, "application/grpc-web+proto", "/shop.Users/Say", "HTTP/1.1"},
			{true, "application/grpc", "/un-usual/path/of/three", "HTTP/2.0"},
			// Only a cluster for gRPC turns HTTP/1.1 into HTTP/2.
			{false, "application/grpc", "/shop.Users/Say", "HTTP/2.0"},
			{false, "application/grpc+proto", "/shop.Users/Say", "HTTP/2.0"},
			{false, "application/grpc;charset=utf-8", "/shop.Users/Say", "HTTP/2.0"},
		} {
			got := post(c, row.http2, "http://"+addr+row.path, row.contentType)
			if want := row.arrive + " " + row.path + "[]"; got != want {
				t.Errorf("%s, %+v: %q, want %q", addr, row, got, want)
			}
		}
		for _, request := range []string{"--http-method GET /debug/vars", "/un-usual/path/of/three", "/shop.Users/Say"} {
			out := agent.Run(strings.Fields("explain call -o wide --from prod/" + c.ID + " --authority " + addr + " " + request)...)
			if !strings.Contains(out, ": OK: routed to ") || strings.Contains(out, sharedSuffix) {
				t.Errorf("%s: explain call %s prints\n%s", addr, request, out)
			}
		}
	}
}

// post sends a request from the caller's pod, and returns the response body or the error.
func post(c *testbed.Caller, http2 bool, url, contentType string) string {
	transport := &http.Transport{
		Protocols:   new(http.Protocols),
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return c.Network.Dial(ctx, "tcp", addr) },
	}
	transport.Protocols.SetHTTP1(!http2)
	transport.Protocols.SetUnencryptedHTTP2(http2)
	defer transport.CloseIdleConnections()
	request, err := http.NewRequestWithContext(testbed.WithTimeout(c.T), http.MethodPost, url, nil)
	if err != nil {
		return err.Error()
	}
	if contentType != "" {
		request.Header.Set("Content-Type", contentType)
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err.Error()
	}
	return string(body)
}
