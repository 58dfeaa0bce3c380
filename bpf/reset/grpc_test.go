//go:build integration

package reset_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

// server responds to health checks with its name. It never responds for the service "slow".
type server struct {
	grpc_health_v1.UnimplementedHealthServer
	name string
	slow chan<- string // receives the name when a check hangs
}

func (s *server) Check(ctx context.Context, r *grpc_health_v1.HealthCheckRequest) (*grpc_health_v1.HealthCheckResponse, error) {
	if r.Service == "slow" {
		s.slow <- s.name
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return &grpc_health_v1.HealthCheckResponse{}, grpc.SetHeader(ctx, metadata.Pairs("answered-by", s.name))
}

// serve starts a server in a pod.
func (h *host) serve(pod *harness.Network, addr string, s *server) {
	h.t.Helper()
	g := grpc.NewServer()
	grpc_health_v1.RegisterHealthServer(g, s)
	if err := pod.Do(func() error {
		l, err := net.Listen("tcp", addr)
		if err == nil {
			go func() { _ = g.Serve(l) }()
		}
		return err
	}); err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(g.Stop)
}

// bootstrap is a sidecar with two endpoints.
const bootstrap = `
admin: {address: {pipe: {path: SOCKET}}}
static_resources:
  listeners:
  - name: egress
    address: {socket_address: {address: 127.0.0.1, port_value: 15001}}
    filter_chains:
    - filters:
      - name: http
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          codec_type: HTTP2
          stat_prefix: egress
          http_filters:
          - name: router
            typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}
          route_config:
            virtual_hosts:
            - name: all
              domains: ["*"]
              routes:
              - match: {prefix: /}
                route: {cluster: servers, timeout: 0s, retry_policy: {retry_on: "connect-failure,refused-stream,reset-before-request", num_retries: 3}}
  clusters:
  - name: servers
    connect_timeout: 0.25s
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config: {http2_protocol_options: {}}
    load_assignment:
      cluster_name: servers
      endpoints:
      - lb_endpoints:
        - endpoint: {address: {socket_address: {address: 10.9.1.1, port_value: 80}}}
        - endpoint: {address: {socket_address: {address: 10.9.1.2, port_value: 80}}}
`

// An in-flight call to an unreachable node fails immediately, and the next call goes to another endpoint.
func TestCallsToLostNode(t *testing.T) {
	for name, dial := range map[string]func(t *testing.T, from *harness.Network) (target string, opts []grpc.DialOption){
		"through Envoy": func(t *testing.T, from *harness.Network) (string, []grpc.DialOption) {
			harness.StartEnvoy(t, strings.Replace(bootstrap, "SOCKET", t.TempDir()+"/admin.sock", 1), harness.EnvoyOptions{Network: from})
			return "passthrough:///127.0.0.1:15001", nil
		},
		"from grpc-go without a sidecar": func(*testing.T, *harness.Network) (string, []grpc.DialOption) {
			r := manual.NewBuilderWithScheme("pods")
			r.InitialState(resolver.State{Addresses: []resolver.Address{{Addr: "10.9.1.1:80"}, {Addr: "10.9.1.2:80"}}})
			return "pods:///", []grpc.DialOption{grpc.WithResolvers(r), grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"round_robin": {}}]}`)}
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			client, lost, other := h.pod("client0", false, "10.9.0.1"), h.pod("lost0", false, "10.9.1.1"), h.pod("other0", false, "10.9.1.2")
			slow := make(chan string)
			h.serve(lost, "10.9.1.1:80", &server{name: "lost", slow: slow})
			h.serve(other, "10.9.1.2:80", &server{name: "other", slow: slow})
			target, opts := dial(t, client)
			conn, err := grpc.NewClient(target, append(opts, grpc.WithTransportCredentials(insecure.NewCredentials()),
				grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) { return client.Dial(ctx, "tcp", addr) }))...)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			ctx, cancel := context.WithTimeout(t.Context(), soon)
			defer cancel()
			check := func(ctx context.Context, service string, opts ...grpc.CallOption) error {
				_, err := grpc_health_v1.NewHealthClient(conn).Check(ctx, &grpc_health_v1.HealthCheckRequest{Service: service}, append(opts, grpc.WaitForReady(true))...)
				return err
			}

			ended := make(chan error, 1)
			for at := ""; at != "lost"; {
				call, cancel := context.WithCancel(ctx)
				defer cancel()
				go func() { ended <- check(call, "slow") }()
				select {
				case at = <-slow:
				case <-ctx.Done():
					t.Fatal("no server was called")
				}
				if at != "lost" {
					cancel()
					if err := <-ended; status.Code(err) != codes.Canceled {
						t.Fatalf("the call that was given up ends with %v", err)
					}
				}
			}
			h.silence("10.9.1.1", "lost0")
			rig.Eventually(t, soon, func() error {
				if !h.reset(h.findOne("10.9.1.1")) {
					return errors.New("segments of the server were still on their way")
				}
				return nil
			})
			if err := <-ended; status.Code(err) != codes.Unavailable {
				t.Errorf("the call on its way ends with %v, want %s", err, codes.Unavailable)
			}
			for i := range 4 {
				var header metadata.MD
				if err := check(ctx, "", grpc.Header(&header)); err != nil || fmt.Sprint(header["answered-by"]) != "[other]" {
					t.Errorf("call %d after that: %v from %v, want an answer of the other server", i+1, err, header["answered-by"])
				}
			}
		})
	}
}
