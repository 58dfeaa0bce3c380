//go:build integration

package sidecars_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/xds/resources"
)

func TestCallsThroughEnvoyReachThePodsOfTheirService(t *testing.T) {
	testbed.ForEachProtocol(t, func(t *testing.T, api string) {
		w := testbed.NewShop(t)
		s := testbed.NewNode(t)
		a := s.StartAgent(t, "--source", w.Source()).WaitReady()
		e := s.StartSidecar(t, api, "prod/web")

		testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Cart", "cart-1-a", "cart-1-b")
		testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Stock", "stock-1-a")
		stream, err := demo.Chat(t.Context(), e.Conn, "shop.v1.Stock")
		if err != nil {
			t.Fatal(err)
		}
		for i := range 100 {
			said := fmt.Sprint(i)
			if answer, err := stream.Ask(said); err != nil || answer != "stock-1-a: "+said {
				t.Fatalf("answer %d of a stream: %q, %v", i, answer, err)
			}
		}
		if err := stream.CloseSend(); err != nil {
			t.Fatal(err)
		}
		if err := stream.RecvMsg(&wrapperspb.StringValue{}); !errors.Is(err, io.EOF) {
			t.Errorf("end of a stream: %v", err)
		}

		for _, c := range []struct {
			name, authority, method string
			code                    codes.Code
			says                    string
		}{
			{"a service that no pod serves", "", "/shop.v1.Nobody/Say", codes.Unimplemented, "unknown service shop.v1.Nobody in namespace prod"},
			{"a path of three parts", "", "/a/b/c", codes.Unimplemented, "malformed"},
			{"health", "", "/grpc.health.v1.Health/Check", codes.Unimplemented, "grpc.health.v1.Health"},
			{"the agent's own protocol", "", "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources", codes.Unimplemented, "unknown service"},
			{"a method that the server does not have", "", "/shop.v1.Cart/Nothing", codes.Unimplemented, "unknown method Nothing"},
			{"an authority that is no Service", "cart.prod:50051", "/shop.v1.Cart/Say", codes.Unavailable, `authority "cart.prod:50051": no Service or headless Service pod has this name`},
			{"localhost", "localhost:80", "/shop.v1.Cart/Say", codes.OK, ""},
		} {
			conn := e.Conn
			if c.authority != "" {
				conn = testbed.Dial(t, e.Conn.Target(), grpc.WithAuthority(c.authority))
			}
			err := conn.Invoke(t.Context(), c.method, &wrapperspb.StringValue{}, &emptypb.Empty{})
			if st := status.Convert(err); st.Code() != c.code || !strings.Contains(st.Message(), c.says) {
				t.Errorf("%s: %v, want %v with %q", c.name, err, c.code, c.says)
			}
		}

		e.CheckInSync()
		a.WaitAccepted("prod/web", "cds", "eds", "lds", "rds")
		if st := a.Status(); st.Proxies != 1 || st.Nacks != 0 {
			t.Errorf("status: %+v", st)
		}
		if out := a.Run("status", "--check"); out == "" {
			t.Error("status --check prints nothing")
		}
		checkListeners(t, e, s.EgressPort)
		checkTimeouts(t, e)
		for name := range e.Stats("calls.total") {
			if strings.HasPrefix(name, "calls.total.call.0|") && strings.HasSuffix(name, "|prod/shop.v1.Cart|/shop.v1.Cart/Say") {
				return
			}
		}
		t.Errorf("the calls are not counted: %v", e.Stats("calls"))
	})
}

// checkListeners checks that Envoy has exactly one listener, on the egress port of 127.0.0.1.
func checkListeners(t *testing.T, e *testbed.Sidecar, port int) {
	t.Helper()
	got := strings.TrimSpace(e.Admin(t, "/listeners"))
	if want := fmt.Sprintf("egress::127.0.0.1:%d", port); got != want {
		t.Errorf("Envoy listens at %q, want %q", got, want)
	}
}

// checkTimeouts checks that no timeout in the configuration would end a long stream.
func checkTimeouts(t *testing.T, e *testbed.Sidecar) {
	t.Helper()
	d := e.ConfigDump()
	for _, key := range []string{"dynamic_route_configs egress", "dynamic_listeners egress"} {
		text := strings.Join(strings.Fields(d[key]), "")
		wants := []string{`"timeout":"0s"`, `"idle_timeout":"0s"`}
		if strings.Contains(key, "listeners") {
			wants = []string{`"stream_idle_timeout":"0s"`}
		}
		for _, want := range wants {
			if !strings.Contains(text, want) {
				t.Errorf("%s does not have %s:\n%s", key, want, text)
			}
		}
	}
}

func TestReflectionThroughEnvoyListsWhatCanBeCalled(t *testing.T) {
	w := testbed.NewShop(t)
	s := testbed.NewNode(t)
	s.StartAgent(t, "--source", w.Source()).WaitReady()
	e := s.StartSidecar(t, "delta", "prod/web")
	stream, err := reflectionv1.NewServerReflectionClient(e.Conn).ServerReflectionInfo(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	ask := func(req *reflectionv1.ServerReflectionRequest) *reflectionv1.ServerReflectionResponse {
		t.Helper()
		if err := stream.Send(req); err != nil {
			t.Fatal(err)
		}
		resp, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		return resp
	}
	var names []string
	for _, service := range ask(&reflectionv1.ServerReflectionRequest{
		MessageRequest: &reflectionv1.ServerReflectionRequest_ListServices{},
	}).GetListServicesResponse().GetService() {
		names = append(names, service.GetName())
	}
	if want := []string{"shop.v1.Cart", "shop.v1.Stock"}; !slices.Equal(names, want) {
		t.Errorf("services %v, want %v", names, want)
	}
	resp := ask(&reflectionv1.ServerReflectionRequest{
		MessageRequest: &reflectionv1.ServerReflectionRequest_FileContainingSymbol{FileContainingSymbol: "shop.v1.Cart"},
	})
	var file descriptorpb.FileDescriptorProto
	files := resp.GetFileDescriptorResponse().GetFileDescriptorProto()
	if len(files) == 0 {
		t.Fatalf("no file with shop.v1.Cart: %v", resp)
	}
	if err := proto.Unmarshal(files[0], &file); err != nil || len(file.GetService()) != 1 || file.GetService()[0].GetName() != "Cart" {
		t.Errorf("file %v, %v", &file, err)
	}
}

func TestCallDuringACollectIsUnavailable(t *testing.T) {
	testbed.ForEachProtocol(t, func(t *testing.T, api string) {
		w := testbed.NewManifest(t).Write()
		s := testbed.NewNode(t)
		a := s.StartAgent(t, "--source", w.Source()).WaitReady()
		e := s.StartSidecar(t, api, "prod/web")
		if _, err := testbed.Call(t, e.Conn, "shop.v1.Late"); status.Code(err) != codes.Unimplemented {
			t.Fatalf("%v, want UNIMPLEMENTED", err)
		}
		h := testbed.NewReflection()
		h.Hold()
		w.Serve("late-1-a", []string{"shop.v1.Late"}, h.ServerOption())
		w.Write()
		h.WaitAsked(t)
		_, err := testbed.Call(t, e.Conn, "shop.v1.Late")
		if st := status.Convert(err); st.Code() != codes.Unavailable || !strings.Contains(st.Message(), "discovery of ReplicaSet/late-1 is in progress") {
			t.Errorf("%v, want UNAVAILABLE naming ReplicaSet/late-1", err)
		}
		h.Release()
		testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Late", "late-1-a")
		e.CheckInSync()
		a.WaitAccepted("prod/web", "cds", "eds")
	})
}

// A pod whose discovery failed may serve any gRPC service. Calls to an unknown service therefore fail with UNAVAILABLE
// rather than UNIMPLEMENTED, and the message names the pod.
func TestCallErrorSaysWhyACollectFailed(t *testing.T) {
	testbed.ForEachProtocol(t, func(t *testing.T, api string) {
		w := testbed.NewShop(t)
		w.Add(testbed.NewPod("broken-1-a", testbed.NextAddr(), harness.FreePort(t))) // the port is closed
		w.Write()
		s := testbed.NewNode(t)
		s.StartAgent(t, "--source", w.Source()).WaitReady()
		e := s.StartSidecar(t, api, "prod/web")
		rig.Eventually(t, testbed.Timeout, func() error {
			_, err := testbed.Call(t, e.Conn, "shop.v1.Nobody")
			st := status.Convert(err)
			if st.Code() != codes.Unavailable || !strings.Contains(st.Message(), "discovery of ReplicaSet/broken-1 failed: port") ||
				!strings.Contains(st.Message(), "refused") {
				return fmt.Errorf("%w, want UNAVAILABLE with the reason of ReplicaSet/broken-1", err)
			}
			return nil
		})
		testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Cart", "cart-1-a", "cart-1-b")
	})
}

func TestAccessLogIsTurnedOnAtRuntime(t *testing.T) {
	w := testbed.NewShop(t)
	s := testbed.NewNode(t)
	s.StartAgent(t, "--source", w.Source()).WaitReady()
	e := s.StartSidecar(t, "delta", "prod/web")
	testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Stock", "stock-1-a")
	if _, err := e.Post("/runtime_modify?" + resources.RuntimeAccessLog + "=100"); err != nil {
		t.Fatal(err)
	}
	e.WaitFor(t, testbed.Timeout, func() error {
		if _, err := testbed.Call(t, e.Conn, "shop.v1.Cart"); err != nil {
			return err
		}
		for line := range strings.Lines(e.Log()) {
			var l map[string]any
			if json.Unmarshal([]byte(line), &l) != nil {
				continue
			}
			if l["path"] == "/shop.v1.Stock/Say" {
				t.Fatal("the access log was on before")
			}
			if l["path"] == "/shop.v1.Cart/Say" && l["cluster"] == "prod/shop.v1.Cart" && l["grpc_status"] == "OK" {
				return nil
			}
		}
		return errors.New("the call is not in Envoy's access log")
	})
}

func TestAgentRestartRemovesNothingFromEnvoy(t *testing.T) {
	for _, end := range []struct {
		name string
		how  func(*testbed.Agent)
	}{{"stop", (*testbed.Agent).Stop}, {"kill", (*testbed.Agent).Kill}} {
		t.Run(end.name, func(t *testing.T) {
			testbed.ForEachProtocol(t, func(t *testing.T, api string) {
				w := testbed.NewShop(t)
				s := testbed.NewNode(t)
				a := s.StartAgent(t, "--source", w.Source()).WaitReady()
				e := s.StartSidecar(t, api, "prod/web")
				testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Cart", "cart-1-a", "cart-1-b")
				e.CheckInSync()
				a.WaitAccepted("prod/web", "cds", "eds", "lds", "rds")
				dump, changes := e.ConfigDump(), e.ChangeCounts()
				answered, stop := testbed.CallConstantly(t, e.Conn, "shop.v1.Cart")

				testbed.WaitMoreCalls(t, answered)
				end.how(a)
				e.WaitFor(t, testbed.Timeout, func() error {
					if n, _ := e.Stat("control_plane.connected_state"); n != 0 {
						return errors.New("Envoy is still connected")
					}
					return nil
				})
				testbed.WaitMoreCalls(t, answered)
				testbed.CheckSame(t, "without the agent", dump, e.ConfigDump())
				a = s.StartAgent(t, "--source", w.Source()).WaitReady()
				a.WaitAccepted("prod/web")
				e.CheckInSync()
				testbed.WaitMoreCalls(t, answered)

				// This change is sent after anything that the restart itself could have caused.
				w.Serve("cart-1-c", []string{"shop.v1.Cart"})
				before := e.ConfigDump()
				if api == "delta" {
					testbed.CheckSame(t, "after the restart", dump, before)
					testbed.CheckSame(t, "after the restart", changes, e.ChangeCounts())
					for _, kind := range []string{"cds", "eds", "lds", "rds"} {
						if n := a.Metric(fmt.Sprintf("fingerpost_ads_resources_total{type=%q}", kind)); n != "0" {
							t.Errorf("%s: %s resources were sent to a client that has them", kind, n)
						}
					}
				}
				w.Write()
				testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Cart", "cart-1-a", "cart-1-b", "cart-1-c")
				stop()
				e.CheckNothingReplaced()
				e.CheckInSync()
			})
		})
	}
}

func TestHangingReflectionAfterRestartRemovesNothingFromEnvoy(t *testing.T) {
	testbed.ForEachProtocol(t, func(t *testing.T, api string) {
		w := testbed.NewManifest(t)
		h := testbed.NewReflection()
		w.Serve("cart-1-a", []string{"shop.v1.Cart"}, h.ServerOption())
		w.Serve("stock-1-a", []string{"shop.v1.Stock"})
		w.Write()
		s := testbed.NewNode(t)
		a := s.StartAgent(t, "--source", w.Source()).WaitReady()
		e := s.StartSidecar(t, api, "prod/web")
		testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Cart", "cart-1-a")
		testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Stock", "stock-1-a")
		a.WaitAccepted("prod/web", "cds", "eds", "lds", "rds")
		dump := e.ConfigDump()
		cart, stopCart := testbed.CallConstantly(t, e.Conn, "shop.v1.Cart")
		stock, stopStock := testbed.CallConstantly(t, e.Conn, "shop.v1.Stock")

		h.Hold()
		defer h.Release()
		a.Kill()
		a = s.StartAgent(t, "--source", w.Source())
		h.WaitAsked(t)
		if code, body, err := a.Get("/ready"); err != nil || code != http.StatusServiceUnavailable || !strings.Contains(body, "ReplicaSet/cart-1") {
			t.Errorf("/ready while an owner is collected: %d %s %v", code, body, err)
		}
		a.WaitReady() // after the timeout for initial discovery
		a.WaitAccepted("prod/web")
		testbed.WaitMoreCalls(t, cart)
		testbed.WaitMoreCalls(t, stock)
		if api == "delta" {
			w.Serve("stock-1-b", []string{"shop.v1.Stock"})
			w.Write()
			testbed.WaitAnsweredBy(t, e.Conn, "shop.v1.Stock", "stock-1-a", "stock-1-b")
			e.CheckInSync()
		}
		stopCart()
		stopStock()
		e.CheckNothingReplaced()
		after := e.ConfigDump()
		delete(dump, "dynamic_endpoint_configs prod/shop.v1.Stock")
		delete(after, "dynamic_endpoint_configs prod/shop.v1.Stock")
		testbed.CheckSame(t, "after the restart", dump, after)
	})
}
