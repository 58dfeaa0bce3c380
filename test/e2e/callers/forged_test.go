//go:build integration

package callers_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// checkAnswersForProd sends calls with a forged fingerpost-node header, which normally names the sidecar's pod. The
// header names a pod in namespace test, which serves test.Only. The responses must be for namespace prod, which serves
// shop.Web.
func checkAnswersForProd(t *testing.T, what string, conn *grpc.ClientConn) {
	t.Helper()
	for _, forged := range [][]string{{"test/only-1-a"}, {"test/~"}, {"test/only-1-a", "test/only-1-a"}, {""}} {
		ctx := testbed.WithTimeout(t)
		for _, v := range forged {
			ctx = metadata.AppendToOutgoingContext(ctx, "fingerpost-node", v)
		}
		err := conn.Invoke(ctx, "/test.Only/Say", &wrapperspb.StringValue{}, &emptypb.Empty{})
		if st := status.Convert(err); st.Code() != codes.Unimplemented || st.Message() != "unknown service test.Only in namespace prod" {
			t.Errorf("%s, header %q: %v", what, forged, err)
		}
		stream, err := reflectionv1.NewServerReflectionClient(conn).ServerReflectionInfo(ctx)
		if err == nil {
			err = stream.Send(&reflectionv1.ServerReflectionRequest{MessageRequest: &reflectionv1.ServerReflectionRequest_ListServices{}})
		}
		if err != nil {
			t.Fatal(err)
		}
		if resp, err := stream.Recv(); err != nil || !strings.Contains(resp.String(), "shop.Web") || strings.Contains(resp.String(), "test.Only") {
			t.Errorf("%s, header %q: services are %v, %v", what, forged, resp, err)
		}
	}
}

// An application cannot impersonate another pod with the fingerpost-node header. The sidecar overwrites the header, and
// the agent ignores it for an authenticated pod.
func TestForgedNodeHeaderIsIgnored(t *testing.T) {
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	s.Network = harness.NewNetwork(t)
	_, web := s.AddWiredPod(w, "prod", "web-1-a", "10.81.0.2", "shop.Web")
	s.AddWiredPod(w, "test", "only-1-a", "10.81.0.3", "test.Only")
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()

	unknown := testbed.DialUnixFrom(t, web, filepath.Join(filepath.Dir(s.ADSSocket), "unknown.sock"), "127.0.0.1:15001")
	t.Cleanup(func() { unknown.Close() })
	checkAnswersForProd(t, "authenticated pod, without its sidecar", unknown)

	for _, api := range []string{"delta", "all", "sotw"} {
		strayNetwork := harness.NewNetwork(t)
		e := s.StartSidecarIn(t, strayNetwork, api, "prod/loose-1-a")
		e.WaitReady(t, testbed.Timeout)
		if p, err := a.IdentityOf("prod/loose-1-a"); err != nil || p.Identity.Pod != "" {
			t.Errorf("%+v, %v", p, err)
		}
		checkAnswersForProd(t, api+" sidecar, not authenticated", e.Conn)
		if api == "delta" {
			// After calls to many unknown names, the sidecar gets the limited route table, in which a different cluster
			// sets the header.
			for i := range 70 {
				if _, err := testbed.Call(t, e.Conn, fmt.Sprintf("invented.S%d", i)); status.Code(err) != codes.Unimplemented {
					t.Fatal(err)
				}
			}
			a.WaitMetric("fingerpost_on_demand_exchanged_total", "1")
			checkAnswersForProd(t, "sidecar that requests no more clusters, not authenticated", e.Conn)
		}
		e.Stop()
	}

	e := s.StartSidecarIn(t, web, "delta", "test/only-1-a") // node.id names another pod
	e.WaitReady(t, testbed.Timeout)
	if p, err := a.IdentityOf("test/only-1-a"); err != nil || p.Identity.Pod != "prod/web-1-a" {
		t.Errorf("%+v, %v", p, err)
	}
	checkAnswersForProd(t, "sidecar of an authenticated pod, node.id of another pod", e.Conn)
}

// Sidecars do not resolve ExternalName Services. Calls fail with this reason until a Service with pods takes the name.
func TestCallToAnExternalNameServiceFailsWithTheReason(t *testing.T) {
	t.Parallel()
	testbed.ForEachClusterMode(t, func(t *testing.T, api string) {
		m := testbed.NewRouteNode(t)
		outside, _ := m.Serve("outside-1-a", []string{"bank.Accounts"})
		declared := testbed.NewExternalService(1, "localhost", int(outside.Spec.Containers[0].Ports[0].ContainerPort))
		mute := testbed.NewExternalService(2, "localhost", 1)
		mute.Name, mute.UID, mute.Annotations = "mute", "uid-mute", nil
		m.ServiceObjects["outside"], m.ServiceObjects["mute"] = []any{declared}, []any{mute}
		m.Apply()
		e := m.StartSidecar(t, api, "prod/me")
		for _, name := range []string{"outside", "mute"} {
			for _, authority := range []string{name, name + ".prod.svc.cluster.local.", name + ":80"} {
				m.WaitCallFails(authority, "bank.Accounts", codes.Unavailable, "Service prod/"+name+" is an ExternalName for localhost, which sidecars do not resolve")
			}
		}
		m.AddService("mute", outside)
		m.Apply()
		for _, authority := range []string{"mute", "mute:80"} {
			testbed.WaitAnsweredBy(t, m.DialAuthority(authority), "bank.Accounts", "outside-1-a")
		}
		m.ServiceObjects["mute"] = []any{mute}
		m.Apply()
		m.WaitCallFails("mute", "bank.Accounts", codes.Unavailable, "is an ExternalName for localhost")
		e.CheckInSync()
	})
}
