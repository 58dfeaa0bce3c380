package calls_test

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	lrs "github.com/envoyproxy/go-control-plane/envoy/service/load_stats/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/fingerpost/fingerpost/agent/internal/balance"
	"github.com/fingerpost/fingerpost/agent/internal/balance/sampling"
	"github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

// startForLoads starts an agent that requires authentication. The channel describes what its load balancer receives.
func startForLoads(t *testing.T) (*agent, chan string) {
	n, observed := newNode(t), make(chan string, 10)
	n.tune = func(o *calls.Options) {
		o.Observe, o.RequireAuthentication, o.LoadReports = func(string, ...balance.Call) {}, true, sampling.NewLoadReports()
		o.ObserveLoads = func(pod string, loads []balance.Load) {
			observed <- fmt.Sprintln(pod, len(loads), loads[0].Addr, loads[0].OK, loads[0].NotOK)
		}
	}
	return n.start(), observed
}

// reportLoad opens a stream of a client that claims to be the pod web, and sends a report with copies of one entry.
func (a *agent) reportLoad(library, actualPod string, period time.Duration, copies int, ok uint64,
) lrs.LoadReportingService_StreamLoadStatsClient {
	check := func(err error) {
		if a.t.Helper(); err != nil {
			a.t.Fatal(err)
		}
	}
	conn, err := grpc.NewClient("unix://"+a.socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	check(err)
	a.t.Cleanup(func() { _ = conn.Close() })
	ctx := a.t.Context()
	if actualPod != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "pod", actualPod)
	}
	stream, err := lrs.NewLoadReportingServiceClient(conn).StreamLoadStats(ctx)
	check(err)
	check(stream.Send(&lrs.LoadStatsRequest{Node: &corev3.Node{Id: "shop/web-5f6b8-1", UserAgentName: library}}))
	response, err := stream.Recv()
	if check(err); response.GetLoadReportingInterval().AsDuration() != sampling.MinReportInterval {
		a.t.Errorf("the first response is %v", response)
	}
	entry := &endpointv3.UpstreamLocalityStats{
		Locality: &corev3.Locality{SubZone: "pod/10.0.0.3:50051"}, TotalSuccessfulRequests: ok, TotalErrorRequests: 2,
	}
	check(stream.Send(&lrs.LoadStatsRequest{ClusterStats: []*endpointv3.ClusterStats{{
		ClusterName:           "backend/shop/made-up/80",
		LoadReportInterval:    durationpb.New(period),
		UpstreamLocalityStats: slices.Repeat([]*endpointv3.UpstreamLocalityStats{entry}, copies),
	}}}))
	return stream
}

func TestOnlyCurrentLoadsOfAuthenticatedPodsReachTheBalancer(t *testing.T) {
	a, observed := startForLoads(t)
	a.reportLoad("gRPC Go", "", 0, 1, 5)
	a.reportLoad("gRPC Go", "shop/web-5f6b8-1", time.Minute, 1, 6)
	const series = `fingerpost_proxyless_calls_total{destination_revision="cart-5f6b8",destination_service="",` +
		`destination_workload="cart",destination_workload_namespace="shop",result="ok",source_workload="web",` +
		`source_workload_namespace="shop",tls="false"} 11`
	rig.Eventually(t, soon, func() error {
		if text := a.metrics(); !strings.Contains(text, series) || strings.Contains(text, "grpc_client_calls_total{") {
			return fmt.Errorf("want only %s in:\n%s", series, text)
		}
		return nil
	})
	a.reportLoad("gRPC Go", "shop/app-5f6b8-1", 0, 1, math.MaxUint64)
	if got, want := <-observed, "shop/app-5f6b8-1 1 10.0.0.3 0 2\n"; got != want {
		t.Errorf("the balancer received %q, want %q", got, want)
	}
}

func TestLoadsOfAPodThatIsNotKnownYetAreCounted(t *testing.T) {
	a, _ := startForLoads(t)
	a.reportLoad("gRPC Go", "shop/new-5f6b8-1", 0, 1, 7)
	const series = `result="ok",source_workload="",source_workload_namespace="",tls="false"} 7`
	rig.Eventually(t, soon, func() error {
		if text := a.metrics(); !strings.Contains(text, series) {
			return fmt.Errorf("want %s in:\n%s", series, text)
		}
		return nil
	})
}

func TestOversizedLoadReportsAreCutAndSlowedDown(t *testing.T) {
	a, observed := startForLoads(t)
	response, err := a.reportLoad("gRPC Java", "shop/web-5f6b8-1", 0, 50_000, 1).Recv()
	if interval := response.GetLoadReportingInterval().AsDuration(); err != nil || interval < 5*time.Second {
		t.Errorf("the next interval is %s, %v", interval, err)
	}
	if got, want := <-observed, fmt.Sprintln("shop/web-5f6b8-1", balance.MaxLoads, "10.0.0.3 1 2"); got != want {
		t.Errorf("the balancer received %q, want %q", got, want)
	}
	if _, err := a.reportLoad("gRPC Go", "shop/cart-5f6b8-1", 0, 50_000, 1).Recv(); status.Code(err) != codes.Unavailable {
		t.Errorf("grpc-go must reconnect for a new interval, but got %v", err)
	}
	a.reportLoad("gRPC Go", "shop/app-5f6b8-1", 0, 1, 1) // another pod keeps its interval
}
