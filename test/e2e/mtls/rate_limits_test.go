//go:build integration

package mtls_test

import (
	"bufio"
	"fmt"
	"net/http"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/mtlsfixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// waitLimited calls until the caller gets the rejection by a rate limit.
func waitLimited(t *testing.T, conn *grpc.ClientConn, account string) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		var trailer metadata.MD
		_, err := testbed.Call(t, conn, cartService, grpc.Trailer(&trailer))
		if status.Code(err) != codes.ResourceExhausted || len(trailer["grpc-retry-pushback-ms"]) != 1 ||
			!strings.Contains(err.Error(), "exceeded its rate limit") || retryDelay(err) < time.Second {
			return fmt.Errorf("the call of %s ended with %v and the trailers %v", account, err, trailer)
		}
		return nil
	})
}

// retryDelay returns the delay in the RetryInfo of an error, or 0.
func retryDelay(err error) time.Duration {
	for _, detail := range status.Convert(err).Details() {
		if info, ok := detail.(*errdetails.RetryInfo); ok {
			return info.GetRetryDelay().AsDuration()
		}
	}
	return 0
}

// checkMessagesAgree checks that a rejection has the same message in grpc-message and in its details. grpc-go shows
// only the latter.
func checkMessagesAgree(t *testing.T, caller *testbed.TLSPod, address string) {
	transport := &http.Transport{DialContext: caller.Network.Dial, Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	defer transport.CloseIdleConnections()
	rig.Eventually(t, testbed.Timeout, func() error {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+address+"/"+cartService+"/Say", nil)
		must(t, err)
		request.Header.Set("content-type", "application/grpc")
		response, err := transport.RoundTrip(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		_, err = testbed.Call(t, caller.Sidecar.Conn, cartService)
		if err == nil || response.Header.Get("grpc-message") != status.Convert(err).Message() {
			return fmt.Errorf("the status is %v, but the headers are %v", err, response.Header)
		}
		return nil
	})
}

// The limits are so low that even a starved caller exceeds them.
func TestRateLimitsHoldOnEveryPathToAPod(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	retrying := func(p *corev1.Pod) {
		p.Annotations = map[string]string{
			annotations.RetryOn:           "resource-exhausted",
			annotations.HedgeDelay:        "1m",
			annotations.IdempotentMethods: cartService + "/Say",
		}
	}
	cart := n.NewPod("cart-1-a", mtls.Strict, withSQLPort, retrying).StartSidecar().Serve(cartService, echoCaller)
	sql, address := serveEcho(t, cart, sqlPort), fmt.Sprint(cart.IP, ":", grpcPort)
	web := n.NewPod("web-1-a", mtls.Strict).StartSidecar()
	ads := n.NewPod("ads-1-a", mtls.Strict).StartSidecar()
	database, ended := connectToEcho(t, web, sql), make(chan error, 3)
	byPodIP := map[string]*grpc.ClientConn{"web": web.Dial(address), "ads": ads.Dial(address)}
	for account, caller := range map[string]*testbed.TLSPod{"web": web, "ads": ads} {
		waitOutput(n, "explain call -o wide /shop.v1.Cart/Say --from "+caller.ID+" --authority "+address, "are tunneled")
		waitSeenAs(t, byPodIP[account], cartService, map[string]string{"cart-1-a": account})
		tunneled := testbed.OpenStreamTo(t, byPodIP[account], cartService, "cart-1-a")
		go func() { ended <- tunneled.RecvMsg(&wrapperspb.StringValue{}) }()
	}
	inConnect := testbed.OpenStreamTo(t, dialByConnect(n, "ads", cart), cartService, "cart-1-a")
	go func() { ended <- inConnect.RecvMsg(&wrapperspb.StringValue{}) }()

	t.Log("the gRPC port closes its tunnels, and refuses new ones")
	mtlsfixture.SetLimits(n, cart, "1/m, * shop.v1.Cart/Chat unlimited")
	for range cap(ended) {
		select {
		case err := <-ended:
			if err == nil {
				t.Error("a tunneled stream received a message instead of ending")
			}
		case <-time.After(testbed.Timeout):
			t.Fatal("a tunneled stream bypasses the limit")
		}
	}
	waitTunnel(n, "web", cart, grpcPort, http.StatusNotFound)
	for account, conn := range byPodIP {
		waitLimited(t, conn, account)
	}
	waitLimited(t, web.Sidecar.Conn, "web")
	rig.Eventually(t, testbed.Timeout, func() error {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+address, nil)
		must(t, err)
		response, err := (&http.Transport{DialContext: web.Network.Dial, DisableKeepAlives: true}).RoundTrip(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode != http.StatusTooManyRequests {
			return fmt.Errorf("an HTTP request got %s", response.Status)
		}
		return nil
	})
	checkMessagesAgree(t, web, address)
	checkMessagesAgree(t, ads, address)
	must(t, pingEcho(database))

	t.Log("a change closes no connection")
	stream := testbed.OpenStreamTo(t, web.Sidecar.Conn, cartService, "cart-1-a")
	mtlsfixture.SetLimits(n, cart, "1/m, ads 100000/s")
	waitSeenAs(t, byPodIP["ads"], cartService, map[string]string{"cart-1-a": "ads"})
	waitLimited(t, web.Sidecar.Conn, "web")
	testbed.CheckStreamStays(t, stream, "cart-1-a")
	must(t, pingEcho(database))

	t.Log("the caller's sidecar does not retry on a pod without limits")
	n.NewPod("cart-1-b", mtls.Strict, withSQLPort, retrying).StartSidecar().Serve(cartService)
	rig.Eventually(t, testbed.Timeout, func() error {
		if pod, err := testbed.Call(t, web.Sidecar.Conn, cartService); pod != "cart-1-b" {
			return fmt.Errorf("the call reached %q: %v", pod, err)
		}
		return nil
	})
	waitLimited(t, web.Sidecar.Conn, "web")

	checkViewsOfLimits(n, cart, web)
	checkUnenforcedLimits(n)
	waitRejectionsAgree(n)
}

// waitRejectionsAgree waits until the servers have counted as many rejections as their callers. A retry would add one.
func waitRejectionsAgree(n *testbed.TLSNode) {
	rig.Eventually(n.T, testbed.Timeout, func() error {
		time.Sleep(500 * time.Millisecond) // scrapes are expensive
		_, text, err := n.Agent.Get("/metrics")
		sum := func(series string) (total int) {
			for _, match := range regexp.MustCompile(series+`.*\} (\d+)`).FindAllStringSubmatch(text, -1) {
				calls, _ := strconv.Atoi(match[1])
				total += calls
			}
			return total
		}
		sent, received := sum("fingerpost_rate_limited_calls_total"), sum(`_total\{.*"(?:RESOURCE_EXHAUSTED|429)"`)
		if err == nil && (sent == 0 || sent != received) {
			err = fmt.Errorf("servers counted %d rejections, and callers %d", sent, received)
		}
		return err
	})
}

func checkViewsOfLimits(n *testbed.TLSNode, cart, web *testbed.TLSPod) {
	tick := time.Tick(300 * time.Millisecond)
	_, stop := testbed.RepeatCall(n.T, func(int64) error { // top shows only the last minute
		<-tick
		_, _ = testbed.Call(n.T, web.Sidecar.Conn, cartService)
		return nil
	})
	defer stop()
	rig.Eventually(n.T, testbed.Timeout, func() error {
		time.Sleep(500 * time.Millisecond) // scrapes are expensive
		_, text, err := n.Agent.Get("/metrics")
		for _, pattern := range []string{
			`grpc_status="RESOURCE_EXHAUSTED",response_flags="RATE_LIMITED",source_workload="web"`,
			`http_response_status_code="429",response_flags="RATE_LIMITED",source_workload="web"`,
		} {
			if err == nil && !regexp.MustCompile(pattern).MatchString(text) {
				err = fmt.Errorf("no match for %s in\n%s", pattern, text)
			}
		}
		return err
	})
	waitOutput(n, "top -o wide", "rate limited")
	waitTapped(n, `RESOURCE_EXHAUSTED .*rate limited`)
	waitOutput(n, "explain pod -o wide "+cart.ID, `rate limit +\S+/ads 100000/s`, `refused on port 50051`, `accepted on port 5432\n`)
	waitOutput(n, "explain workload -o wide "+n.API.NS+"/cart", `\* 1/m`)
	waitOutput(n, fmt.Sprint("explain call -o wide /shop.v1.Cart/Say --from ", web.ID, " --authority ", cart.IP, ":", grpcPort),
		`rate limit +\* 1/m`, `a tunnel would bypass the rate limits`)
}

// waitTapped waits until tap prints a matching failure.
func waitTapped(n *testbed.TLSNode, pattern string) {
	tap := exec.CommandContext(testbed.WithTimeout(n.T), testbed.Program, "tap", "--failed", "--since", "5m", "--admin-socket", n.AdminSocket)
	out, err := tap.StdoutPipe()
	must(n.T, err)
	must(n.T, tap.Start())
	defer func() { _, _ = tap.Process.Kill(), tap.Wait() }()
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if regexp.MustCompile(pattern).Match(lines.Bytes()) {
			return
		}
	}
	n.T.Errorf("tap printed no match for %s", pattern)
}

func checkUnenforcedLimits(n *testbed.TLSNode) {
	limited := mtlsfixture.WithLimits("5/s")
	pods := map[string]*testbed.TLSPod{
		annotations.RateLimitsNeedTLS:    n.NewPod("plain-1-a", mtls.Disabled, limited),
		annotations.RateLimitsNeedStrict: n.NewPod("open-1-a", mtls.Permissive, limited),
		`"web 5" is ignored`:             n.NewPod("typo-1-a", mtls.Strict, mtlsfixture.WithLimits("web 5")),
	}
	n.NewPod("http-1-a", mtls.Strict, limited, func(p *corev1.Pod) { p.Annotations[annotations.PlaintextPorts] = "50051" })
	var report preflight.Report
	must(n.T, preflight.Cluster(n.T.Context(), &report, n.API.Config, n.Control.Namespace))
	for message, p := range pods {
		waitOutput(n, "explain pod -o wide "+p.ID, regexp.QuoteMeta(message))
		if !slices.ContainsFunc(report.Findings, func(f preflight.Finding) bool {
			return strings.Contains(f.Found, p.ID) && strings.Contains(f.Found, message)
		}) {
			n.T.Errorf("check does not report %q for %s: %v", message, p.ID, report.Findings)
		}
	}
	waitOutput(n, "tls status", "open-1-a: plaintext callers bypass", "http-1-a: callers bypass .* port 50051", "http-1-a: tunnels bypass")
}
