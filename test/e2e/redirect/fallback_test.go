//go:build integration

package redirect_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

// kubeProxy is the name of the servers on ClusterIPs.
const kubeProxy = "kube-proxy"

// outage is a caller whose agent is about to fail.
type outage struct {
	*testbed.Caller
	users *corev1.Pod
}

func newOutage(t *testing.T) *outage {
	n := testbed.NewRedirectNode(t)
	return &outage{users: n.ServeAt("users-1-a", "10.77.5.1", "shop.Users"), Caller: n.NewCaller("one-1-a", "10.77.6.1")}
}

// addService adds a dual-stack Service, and returns its addresses. It calls listen for each of them, in the caller's
// network namespace, to stand in for kube-proxy.
func (o *outage) addService(name string, listen func(addr string) error, pods ...*corev1.Pod) (addrs []string) {
	ips := []string{fmt.Sprint("10.96.1.", len(o.Objects)+1), fmt.Sprint("fd00:96::1:", len(o.Objects)+1)}
	o.AddService(name, ips, pods...)
	for _, ip := range ips {
		addr := net.JoinHostPort(ip, "80")
		o.Network.Claim(o.T, ip)
		if err := o.Network.Do(func() error { return listen(addr) }); err != nil {
			o.T.Fatal(err)
		}
		addrs = append(addrs, addr)
	}
	return addrs
}

func (o *outage) listenGRPC(addr string) error {
	s, err := demo.StartSample(kubeProxy, addr, []string{"shop.Users"})
	if err == nil {
		o.T.Cleanup(s.Stop)
	}
	return err
}

func (o *outage) listenWith(serve func(net.Listener)) func(string) error {
	return func(addr string) error {
		l, err := net.Listen("tcp", addr)
		if err == nil {
			o.T.Cleanup(func() { l.Close() })
			go serve(l)
		}
		return err
	}
}

func (o *outage) waitLease(held bool) {
	o.T.Helper()
	rig.Eventually(o.T, testbed.Timeout, func() error {
		var runtime struct {
			Entries map[string]struct {
				Value string `json:"final_value"`
			}
		}
		err := json.Unmarshal([]byte(o.Envoy.Admin(o.T, "/runtime")), &runtime)
		if value := runtime.Entries[redirection.RuntimeFallback].Value; err != nil || (value == "0") != held {
			return fmt.Errorf("%s is %q: %v", redirection.RuntimeFallback, value, err)
		}
		return nil
	})
}

func (o *outage) checkAnsweredBy(conn *grpc.ClientConn, want string) {
	o.T.Helper()
	if got, err := testbed.Call(o.T, conn, "shop.Users"); got != want {
		o.T.Fatalf("a call to %s is answered by %q, want %q: %v\n%s", conn.Target(), got, want, err, o.Envoy.Log())
	}
}

func (o *outage) dialTCP(addr string) net.Conn {
	conn, err := o.Network.Dial(o.T.Context(), "tcp", addr)
	if err != nil {
		o.T.Fatal(err)
	}
	o.T.Cleanup(func() { conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(testbed.Timeout))
	return conn
}

func TestFirstCallsFallBackWithoutAnAgentAndReturnWithIt(t *testing.T) {
	o := newOutage(t)
	other := o.ServeAt("other-1-a", "10.77.5.2", "shop.Other")
	o.StartHostServer("users-1-a", "10.77.5.3:50051", "shop.Users")
	hedged := o.Add(testbed.NewPod("hedged-1-a", "10.77.5.3", 50051))
	hedged.Annotations = map[string]string{"fingerpost.dev/hedge-delay": "5s", "fingerpost.dev/idempotent-methods": "shop.Users/Say"}
	events, addrs := []string{"stop", "kill", "hang"}, map[string][]string{}
	for _, event := range events {
		addrs[event] = slices.Concat(
			o.addService(event+"-shared", o.listenGRPC, o.users),
			o.addService(event+"-split", o.listenGRPC, o.users, other),
			o.addService(event+"-hedged", o.listenGRPC, hedged))
	}
	routed := o.addService("routed", o.listenGRPC, o.users)[0]
	o.Objects = append(o.Objects,
		testbed.NewRoute(t, "GRPCRoute", "prod", "routed", "routed", "  - backendRefs: [{name: routed, port: 80}]\n"))
	a := o.StartRedirectingAgent()
	o.StartSidecar()
	WaitAnsweredBy(o.Caller, routed, "shop.Users", "users-1-a")
	if !strings.Contains(o.Envoy.Admin(t, "/config_dump?resource=dynamic_route_configs"), "hedge_policy") {
		t.Fatal("no destination is hedged")
	}
	known := []*grpc.ClientConn{o.Dial(routed, "routed")}
	for _, event := range events {
		t.Log(event)
		o.waitLease(true)
		var resume func()
		map[string]func(){"stop": a.Stop, "kill": a.Kill, "hang": func() { resume = a.Pause() }}[event]()
		o.waitLease(false)
		for _, conn := range known {
			o.checkAnsweredBy(conn, "users-1-a")
		}
		for _, addr := range addrs[event] {
			known = append(known, o.Dial(addr, "users"))
			o.checkAnsweredBy(known[len(known)-1], kubeProxy)
		}
		stream := testbed.OpenStreamTo(t, known[len(known)-1], "shop.Users", kubeProxy)
		_, stop := testbed.CallConstantly(t, known[len(known)-1], "shop.Users")
		if event == "hang" {
			resume()
		} else {
			a = o.StartRedirectingAgent()
		}
		for _, conn := range known {
			testbed.WaitAnsweredBy(t, conn, "shop.Users", "users-1-a")
		}
		stop()
		testbed.CheckStreamStays(t, stream, kubeProxy)
	}
}

func TestAllProtocolsFallBackAndAreCounted(t *testing.T) {
	o := newOutage(t)
	raw := o.addService("raw", o.listenWith(rawHandler), o.users)
	web := o.addService("web", o.listenWith(func(l net.Listener) { _ = http.Serve(l, http.HandlerFunc(webHandler)) }), o.users)
	users := o.addService("users", o.listenGRPC, o.users)
	state := t.TempDir() // without it, an agent cannot know which calls were already counted
	a := o.StartRedirectingAgent("--state-dir", state)
	o.StartSidecar()
	o.waitLease(true)
	a.Stop()
	for family := range 2 {
		o.checkAnsweredBy(o.Dial(users[family], "users"), kubeProxy)
		got := exchange(o.dialTCP(raw[family]), "GET / HTTP/1.1\r\nHost: raw\r\nX-mIxEd: a\r\n\r\n", "GET")
		if !strings.Contains(got, `GET / HTTP/1.1\r\nHost: raw\r\nX-mIxEd: a\r\n`) || strings.Contains(got, "fingerpost") {
			t.Errorf("HTTP to %s: %s", raw[family], got)
		}
		if got := exchange(o.dialTCP(raw[family]), "\x00not HTTP\r\n\r\n", "GET"); !strings.Contains(got, `"\x00not HTTP\r\n"`) {
			t.Errorf("TCP to %s: %s", raw[family], got)
		}
		conn := o.dialTCP(web[family])
		got = exchange(conn, "GET /upgrade HTTP/1.1\r\nHost: web\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n", "GET")
		_, _ = io.WriteString(conn, "echo\n")
		if echo, err := bufio.NewReader(conn).ReadString('\n'); !strings.HasPrefix(got, "101 ") || echo != "echo\n" {
			t.Errorf("WebSocket to %s: %s, then %q, %v", web[family], got, echo, err)
		}
		conn.Close()
	}

	a = o.StartRedirectingAgent("--state-dir", state)
	rig.Eventually(t, testbed.Timeout, func() error {
		const metric = "fingerpost_sidecar_fallbacks_total"
		if calls, conns := a.Metric(metric+`{kind="call"}`), a.Metric(metric+`{kind="connection"}`); calls != "6" || conns != "2" {
			return fmt.Errorf("%s calls and %s connections fell back, want 6 and 2", calls, conns)
		}
		return nil
	})
	if p, err := a.IdentityOf("prod/" + o.ID); err != nil || len(p.Warnings) > 0 {
		t.Errorf("the sidecar has the warnings %q: %v", p.Warnings, err)
	}
	for _, command := range []string{"proxies", "explain pod -o wide prod/" + o.ID} {
		checkPrints(a, command, "6 calls and 2 TCP connections fell back to the ClusterIP")
	}
	var reports []callstats.Report
	_, text, _ := a.Get("/calls")
	if err := json.Unmarshal([]byte(text), &reports); err != nil || !slices.ContainsFunc(reports[0].Rows, func(r callstats.Row) bool {
		return r.Service == "prod/users" && r.Method == "shop.Users/Say" && strings.Contains(r.Callee.Workload, "users")
	}) {
		t.Errorf("the calls are not attributed to their Service: %v, %s", err, text)
	}
}

// No agent follows the second one, so a call that waits for it fails.
func TestNoFirstCallFailsWhileAgentsHandOverAndStop(t *testing.T) {
	o := newOutage(t)
	var addrs []string
	for i := range 200 {
		ip := fmt.Sprint("10.96.2.", i+1)
		o.AddService(fmt.Sprint("users", i), []string{ip}, o.users)
		addrs = append(addrs, ip+":80")
	}
	host := o.RedirectNode.Network
	host.Local(t, "10.96.2.0/24")
	if err := host.Do(func() error { return o.listenGRPC("0.0.0.0:80") }); err != nil {
		t.Fatal(err)
	}
	old := o.StartRedirectingAgent()
	o.StartSidecar()
	WaitAnsweredBy(o.Caller, addrs[0], "shop.Users", "users-1-a")
	callEach := func(addrs []string) (stop func()) {
		o.waitLease(true)
		pace := time.Tick(25 * time.Millisecond)
		_, stop = testbed.RepeatCall(t, func(n int64) error {
			<-pace
			conn := testbed.DialFrom(t, o.Network, addrs[int(n)%len(addrs)])
			defer conn.Close()
			_, err := testbed.Call(t, conn, "shop.Users")
			return err
		})
		return stop
	}
	stop := callEach(addrs[:120])
	next := o.StartInstance(t, "--source", o.Source(), "--redirect", "--redirect-cgroup", o.PodsCgroup, "--redirect-dir", o.PinDir)
	next.WaitReady()
	old.Stop()
	stop()
	stop = callEach(addrs[120:])
	next.Stop()
	stop()
}

func TestClusterRequestThatWasLostWithTheAgentIsRepeated(t *testing.T) {
	o := newOutage(t)
	addrs := o.addService("users", o.listenGRPC, o.users)
	a := o.StartRedirectingAgent()
	o.StartSidecar()
	WaitAnsweredBy(o.Caller, addrs[1], "shop.Users", "users-1-a")
	override := func(value string) {
		if _, err := o.Envoy.Post("/runtime_modify?" + redirection.RuntimeFallback + "=" + value); err != nil {
			t.Fatal(err)
		}
	}
	override("0") // as if the lease had yet to expire
	a.Pause()
	conn := o.Dial(addrs[0], "users")
	ctx, cancel := context.WithTimeout(t.Context(), 2*testbed.Timeout)
	defer cancel()
	plain := make(chan string, 1)
	go func() { plain <- post(o.Caller, false, "http://"+addrs[0], "") }()
	_, err := demo.Say(ctx, conn, "shop.Users")
	if status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "the agent on this node") {
		t.Errorf("a call that waited for the agent ended with %v", err)
	}
	if body := <-plain; !strings.Contains(body, "the agent on this node") {
		t.Errorf("an HTTP request that waited for the agent got %q", body)
	}
	a.Kill()
	override("")
	o.checkAnsweredBy(conn, kubeProxy)
	o.StartRedirectingAgent()
	testbed.WaitAnsweredBy(t, conn, "shop.Users", "users-1-a")
}

func TestServiceThatGetsPodsWhileTheAgentHangsIsReached(t *testing.T) {
	o := newOutage(t)
	addr := o.addService("users", o.listenGRPC, o.users)[0]
	a := o.StartRedirectingAgent()
	o.StartSidecar()
	setPods := func(pods ...*corev1.Pod) {
		o.Objects = nil
		o.AddService("users", []string{strings.TrimSuffix(addr, ":80")}, pods...)
		o.Write()
		rig.Eventually(t, testbed.Timeout, func() error {
			clusters := o.Envoy.Admin(t, "/config_dump?resource=dynamic_active_clusters")
			if isPlaceholder := strings.Contains(clusters, `"STATIC"`); isPlaceholder != (len(pods) == 0) {
				return fmt.Errorf("%d pods, cluster is a placeholder: %t", len(pods), isPlaceholder)
			}
			return nil
		})
	}
	WaitAnsweredBy(o.Caller, addr, "shop.Users", "users-1-a")
	conn := o.Dial(addr, "users")
	o.checkAnsweredBy(conn, "users-1-a")
	testbed.Terminate(o.users)
	setPods()
	resume := a.Pause()
	o.waitLease(false)
	o.checkAnsweredBy(conn, kubeProxy)
	resume()
	o.users.DeletionTimestamp = nil
	setPods(o.users)
	testbed.WaitAnsweredBy(t, conn, "shop.Users", "users-1-a")
}

func TestFallbackEndsWithTheAgentOfEitherRelease(t *testing.T) {
	release, o := harness.Release(t, tools.LatestRelease), newOutage(t)
	rounds := [][]string{o.addService("back", o.listenGRPC, o.users), o.addService("forward", o.listenGRPC, o.users)}
	used, last := o.addService("used", o.listenGRPC, o.users), o.addService("last", o.listenGRPC, o.users)
	a := o.StartRedirectingAgent()
	o.StartSidecar()
	o.waitLease(true)
	a.Stop()
	conn := o.Dial(used[0], "users")
	stream := testbed.OpenStreamTo(t, conn, "shop.Users", kubeProxy)
	_, stop := testbed.CallConstantly(t, conn, "shop.Users")
	defer stop()
	for i, program := range []string{release, testbed.Program} {
		a = o.StartAgentCommand(t, exec.Command(program, o.AgentArgs("--source", o.Source(),
			"--redirect", "--redirect-cgroup", o.PodsCgroup, "--redirect-dir", o.PinDir)...)).WaitReady()
		a.WaitAccepted("prod/"+o.ID, "cds", "lds", "rds")
		testbed.WaitAnsweredBy(t, conn, "shop.Users", "users-1-a")
		WaitAnsweredBy(o.Caller, rounds[i][0], "shop.Users", "users-1-a")
		a.Stop()
	}
	testbed.CheckStreamStays(t, stream, kubeProxy)
	o.checkAnsweredBy(o.Dial(last[0], "users"), kubeProxy)
}

// A cluster without connections may be stale, so only the upstreams that are in use stay load-balanced.
func TestDeclaredUpstreamsAreReachedWithoutAnAgent(t *testing.T) {
	o := newOutage(t)
	o.Pods[len(o.Pods)-1].Annotations["fingerpost.dev/upstreams"] = "users.prod:80, later:80/shop.Users, shop.Other"
	server := o.StartHostServer("other-1-a", "10.77.5.2:50051", "shop.Users", "shop.Other")
	other := o.addService("other", o.listenGRPC, o.Add(testbed.NewPod("other-1-a", "10.77.5.2", 50051)))
	addrs := o.addService("users", o.listenGRPC, o.users)
	undeclared := o.addService("undeclared", o.listenGRPC, o.users)
	a := o.StartRedirectingAgent()
	o.StartSidecar()
	addrs = append(addrs, o.addService("later", o.listenGRPC, o.users)...)
	o.Write()
	rig.Eventually(t, testbed.Timeout, func() error {
		passthrough := strings.Count(o.Envoy.Admin(t, "/clusters"), "::observability_name::tcp/")
		if got := redirectedClusters(o.Caller); strings.Count(got, sharedSuffix) != 6 || passthrough != 2 {
			return fmt.Errorf("the sidecar has the clusters %q, and %d for TCP", got, passthrough)
		}
		return nil
	})
	used := o.Dial(other[0], "other")
	o.checkAnsweredBy(used, "other-1-a")
	a.Stop()
	o.waitLease(false)
	for _, addr := range append(addrs, undeclared[0]) {
		o.checkAnsweredBy(o.Dial(addr, "users"), kubeProxy)
	}
	o.checkAnsweredBy(used, "other-1-a")

	server.Stop() // the sidecar's endpoints are now stale
	for _, addr := range other {
		testbed.WaitAnsweredBy(t, o.Dial(addr, "other"), "shop.Users", kubeProxy)
	}
}

func TestSidecarStartsWithoutAnAgent(t *testing.T) {
	o, addr := newOutage(t), users4
	o.AddService("users", []string{"10.96.0.10"}, o.users)
	o.StartHostServer(kubeProxy, addr, "shop.Users") // a connection within the pod would not count as a bypass
	o.EditBootstrap = func(b map[string]any) {
		for _, name := range []string{"cds_config", "lds_config"} {
			source := b["dynamic_resources"].(map[string]any)[name].(map[string]any)
			if got := source["initial_fetch_timeout"]; got != "30s" {
				t.Errorf("the timeout of %s is %v", name, got)
			}
			source["initial_fetch_timeout"] = "0.1s"
		}
	}
	o.ReadyAddress = "10.77.6.1"
	o.LaunchSidecar()
	waitGet(o.Caller, "10.77.6.1:15002", "pod", "/ready", "200")
	early := openChannel(o.Caller, addr, kubeProxy, nil)
	a := o.StartRedirectingAgent()
	WaitAnsweredBy(o.Caller, addr, "shop.Users", "users-1-a")
	waitCalling(t, func() error { return early.reaches("users-1-a") })
	rig.Eventually(t, testbed.Timeout, func() error {
		if out := a.Run("proxies"); !strings.Contains(out, "started without an agent") {
			return fmt.Errorf("the start is not reported:\n%s", out)
		}
		return nil
	})
}
