//go:build integration

package bootstrap_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

func TestSidecarReportsItsCalls(t *testing.T) {
	for _, connection := range []string{"socket", "TLS"} {
		t.Run(connection, func(t *testing.T) { testReportedCalls(t, connection == "TLS") })
	}
}

func testReportedCalls(t *testing.T, byTLS bool) {
	w := newSidecar(t, resources.Options{})
	w.pod("cart", w.backend("127.0.0.2", func(_ any, s grpc.ServerStream) error {
		switch method, _ := grpc.MethodFromServerStream(s); method {
		case "/pkg.Cart/Deny":
			return status.Error(codes.NotFound, "no such cart")
		case "/pkg.Cart/End":
			return nil
		case "/pkg.Cart/Reject":
			return status.Error(codes.PermissionDenied, "not you")
		case "/pkg.Cart/Hang":
			if err := answering("begun")(nil, s); err != nil {
				return err
			}
			<-s.Context().Done()
			return s.Context().Err()
		}
		return answering("cart")(nil, s)
	}), nodecache.Serving, "pkg.Cart")
	w.pod("gone", netip.MustParseAddrPort("127.0.0.3:1"), nodecache.Serving, "pkg.Gone")
	agent, e := startReporting(t, w, byTLS, "calls")
	conn := w.dial("127.0.0.1")
	for _, method := range []string{"Get", "Get", "Get", "Deny", "Deny"} {
		call(t, conn, "/pkg.Cart/"+method)
	}
	call(t, conn, "/pkg.Gone/Get")
	// The server ends these before the caller has sent everything.
	for _, method := range []string{"/pkg.Cart/End", "/pkg.Cart/Reject"} {
		early, err := conn.NewStream(t.Context(), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method)
		if err != nil {
			t.Fatal(err)
		}
		_ = early.RecvMsg(&emptypb.Empty{}) // the status
	}
	long := "/pkg.Cart/" + strings.Repeat("x", 5000)
	call(t, conn, long)
	ctx, cancel := context.WithCancel(t.Context())
	hanging, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, "/pkg.Cart/Hang")
	if err == nil {
		err = errors.Join(hanging.SendMsg(&emptypb.Empty{}), hanging.CloseSend(), hanging.RecvMsg(&wrapperspb.StringValue{}))
	}
	if cancel(); err != nil {
		t.Fatal(err)
	}
	resp, err := http.Get(fmt.Sprintf("http://127.0.0.1:%d/page?secret", w.port))
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()

	// The test agent has no unknown.sock. With xDS over TLS it shares the ADS address and accepts only gRPC calls.
	want := map[string]float64{
		"calls.total call=0|-|prod/cart|prod/pkg.Cart|/pkg.Cart/Get":                                                           3,
		"calls.total call=0|-|prod/cart|prod/pkg.Cart|" + long[:320]:                                                           1,
		"calls.total call=0|-|prod/cart|prod/pkg.Cart|/pkg.Cart/End":                                                           1,
		"calls.total call=7|-|prod/cart|prod/pkg.Cart|/pkg.Cart/Reject?200,,7,,application/grpc,!":                             1,
		"calls.total call=5|-|prod/cart|prod/pkg.Cart|/pkg.Cart/Deny?200,,5,,application/grpc,!":                               2,
		"calls.total call=2|DR|prod/cart|prod/pkg.Cart|/pkg.Cart/Hang?200,,,,application/grpc,!":                               1,
		"calls.total call=14|URX,UF|prod/gone|prod/pkg.Gone|/pkg.Gone/Get?200,,14,,application/grpc,!":                         1,
		fmt.Sprintf("calls.http call=%d|%s||unknown|?,!", resp.StatusCode, map[bool]string{true: "-", false: "URX,UF"}[byTLS]): 1,
	}
	rig.Eventually(t, 16*time.Second, func() error {
		agent.mu.Lock()
		defer agent.mu.Unlock()
		got := maps.Clone(agent.counters)
		maps.DeleteFunc(got, func(key string, _ float64) bool {
			return !strings.HasPrefix(key, "calls.") || strings.HasPrefix(key, callstats.StatOpenCalls) // depends on timing
		})
		if !maps.Equal(got, want) {
			return fmt.Errorf("counted %v, want %v", got, want)
		}
		return nil
	})
	agent.mu.Lock()
	histograms := slices.Sorted(maps.Keys(agent.histograms))
	if agent.node != "prod/caller" || agent.counters[callstats.StatUptime] == 0 {
		t.Errorf("node %q, uptime %v", agent.node, agent.counters[callstats.StatUptime])
	}
	agent.mu.Unlock()
	if want := []string{
		"calls.duration call=0|-|prod/cart|prod/pkg.Cart|/pkg.Cart/End",
		"calls.duration call=0|-|prod/cart|prod/pkg.Cart|/pkg.Cart/Get",
		"calls.duration call=0|-|prod/cart|prod/pkg.Cart|" + long[:320],
		"calls.duration_ms call=14|URX,UF|prod/gone|prod/pkg.Gone|/pkg.Gone/Get?200,,14,,application/grpc,!",
		"calls.duration_ms call=2|DR|prod/cart|prod/pkg.Cart|/pkg.Cart/Hang?200,,,,application/grpc,!",
		"calls.duration_ms call=5|-|prod/cart|prod/pkg.Cart|/pkg.Cart/Deny?200,,5,,application/grpc,!",
		"calls.duration_ms call=7|-|prod/cart|prod/pkg.Cart|/pkg.Cart/Reject?200,,7,,application/grpc,!",
	}; !slices.Equal(histograms, want) {
		t.Errorf("latencies %q, want %q", histograms, want)
	}

	if text := e.Log(); strings.Contains(text, "access_loggers") {
		t.Errorf("Envoy logs an error for some calls:\n%s", text)
	}
	// The log contains failed calls, and all calls while the tap is enabled.
	tap := func(percent int) {
		agent.sample(t, percent)
		e.WaitFor(t, 20*time.Second, func() error {
			var page struct {
				Entries map[string]struct {
					Value string `json:"final_value"`
				}
			}
			if err := json.Unmarshal([]byte(e.Admin(t, "/runtime")), &page); err != nil {
				return err
			}
			if got := page.Entries[callstats.RuntimeTap].Value; got != fmt.Sprint(percent) {
				return fmt.Errorf("%s is %s, want %d", callstats.RuntimeTap, got, percent)
			}
			return nil
		})
	}
	_, denied := agent.waitLogged(t, "/pkg.Cart/Deny")
	if c := denied.GetCommonProperties(); c.GetUpstreamRemoteAddress().GetSocketAddress().GetAddress() != "127.0.0.2" || denied.GetResponse().GetResponseHeaders()["grpc-message"] != "no such cart" {
		t.Errorf("logged %v", denied)
	}
	tap(100)
	call(t, conn, "/pkg.Cart/Tapped")
	agent.waitLogged(t, "/pkg.Cart/Tapped")
	tap(0)
	call(t, conn, "/pkg.Cart/Untapped")
	call(t, conn, "/pkg.Gone/Last")
	if paths, _ := agent.waitLogged(t, "/pkg.Gone/Last"); slices.Contains(paths, "/pkg.Cart/Untapped") || slices.Contains(paths, "/pkg.Cart/Get") {
		t.Errorf("logged %q", paths)
	}
}

// A cluster's full statistics take 5 kB per message.
func TestReportsStaySmallWithManyClusters(t *testing.T) {
	w := newSidecar(t, resources.Options{})
	services := make([]string, 200)
	for i := range services {
		services[i] = fmt.Sprintf("pkg.v1.Service%03d", i)
	}
	w.pod("many", w.backend("127.0.0.2", answering("many")), nodecache.Serving, services...)
	agent, _ := startReporting(t, w, false, "calls")
	conn := w.dial("127.0.0.1")
	for _, s := range services {
		if got, st := call(t, conn, "/"+s+"/Get"); got != "many" {
			t.Fatal(st)
		}
	}
	rig.Eventually(t, 20*time.Second, func() error {
		agent.mu.Lock()
		defer agent.mu.Unlock()
		counted := 0
		for key := range agent.counters {
			if strings.HasPrefix(key, callstats.StatTotal) {
				counted++
			}
		}
		if counted != len(services) {
			return fmt.Errorf("%d of %d clusters are reported", counted, len(services))
		}
		if perCluster := agent.size / len(services); perCluster > 700 {
			t.Errorf("%d bytes for each cluster", perCluster)
		}
		return nil
	})
}

func TestAllStatisticsIncludeThoseOfTheRouter(t *testing.T) {
	w := newSidecar(t, resources.Options{})
	w.pod("cart", w.backend("127.0.0.2", answering("cart")), nodecache.Serving, "pkg.Cart")
	_, e := startReporting(t, w, false, "all")
	call(t, w.dial("127.0.0.1"), "/pkg.Cart/Get")
	if n, _ := e.Stat("cluster.prod/pkg_Cart.upstream_rq_200"); n != 1 {
		t.Errorf("upstream_rq_200 is %d, want 1", n)
	}
}
