//go:build integration

// Package isolation_test checks that the trouble of one call affects no other call.
package isolation_test

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }

const cart = "shop.v1.Cart"

// options are the traffic options of a Service.
type options struct {
	annotations map[string]string
	rule        string // fields of an HTTPRoute rule
}

func hedged(delay string) options {
	return options{annotations: map[string]string{annotations.HedgeDelay: delay, annotations.IdempotentMethods: cart + "/Say"}}
}

// with returns the options with one more annotation.
func (o options) with(name, value string) options {
	all := map[string]string{name: value}
	maps.Copy(all, o.annotations)
	return options{all, o.rule}
}

var hashed = options{}.with(annotations.LoadBalancer, "hash:x-user")

// service is a Service with three pods. A fourth server at its ClusterIP stands in for kube-proxy.
type service struct {
	conn      *grpc.ClientConn
	pods      []*demo.Sample
	kubeProxy *demo.Sample
	attempts  atomic.Int64 // at pods
}

// start runs an agent and a sidecar, with a Service for each set of options.
func start(t *testing.T, all map[string]options, more ...grpc.ServerOption) (*testbed.RouteNode, *testbed.Sidecar, map[string]*service) {
	n, services := testbed.NewRouteNode(t), map[string]*service{}
	for name, o := range all {
		s := &service{}
		var pods []*corev1.Pod
		for i := range 3 {
			pod, server := n.Serve(fmt.Sprint(name, "-1-", i), []string{cart}, append(more, grpc.UnaryInterceptor(s.misbehave))...)
			pod.Annotations = o.annotations
			pods, s.pods = append(pods, pod), append(s.pods, server)
		}
		n.AddService(name, pods...)
		s.kubeProxy = testbed.StartServer(t, "kube-proxy", 80, []string{cart})
		clusterIP, _, _ := strings.Cut(s.kubeProxy.Addr(), ":")
		n.ServiceObjects[name][0].(*corev1.Service).Spec.ClusterIP = clusterIP
		if o.rule != "" {
			n.SetRoute("HTTPRoute", "prod", name, name, fmt.Sprintf("  - {%s, backendRefs: [{name: %s, port: 80}]}", o.rule, name))
		}
		s.conn, services[name] = n.DialAuthority(name+":80"), s
	}
	n.Apply()
	return n, n.StartSidecar(t, "delta", "prod/web"), services
}

// misbehave causes the trouble that a call asks for.
func (s *service) misbehave(ctx context.Context, request any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	s.attempts.Add(1)
	switch strings.Join(metadata.ValueFromIncomingContext(ctx, "trouble"), "") {
	case "header":
		_ = grpc.SetHeader(ctx, metadata.Pairs("transfer-encoding", "chunked"))
	case "trailer":
		_ = grpc.SetTrailer(ctx, metadata.Pairs("reason", "two\nlines"))
	case "hang":
		<-ctx.Done()
		return nil, status.FromContextError(ctx.Err()).Err()
	case "rate-limited":
		_ = grpc.SetTrailer(ctx, metadata.Pairs("x-envoy-ratelimited", "true"))
		return nil, status.Error(codes.ResourceExhausted, "over the quota")
	case "pushback":
		_ = grpc.SetTrailer(ctx, metadata.Pairs("grpc-retry-pushback-ms", "-1"))
		fallthrough
	case "unavailable":
		return nil, status.Error(codes.Unavailable, "overloaded")
	}
	return next(ctx, request)
}

// say makes a call with a constant hash key and more metadata, and returns the server's name.
func (s *service) say(ctx context.Context, pairs ...string) (string, error) {
	return demo.Say(metadata.AppendToOutgoingContext(ctx, append([]string{"x-user", "7"}, pairs...)...), s.conn, cart)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
