// Package smoke_test has one test of each main feature that needs no privileges, with the real agent and Envoy. The tests
// run in the host's network namespace, so every address in their manifests must be a loopback address.
package smoke_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
)

func TestMain(m *testing.M) {
	if err := run(m); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(m *testing.M) error {
	dir, err := os.MkdirTemp("", "fingerpost-smoke-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	program, err := rig.BuildFingerpost(dir)
	if err != nil {
		return err
	}
	fixture.Program = &program
	if m.Run() != 0 {
		return errors.New("tests failed")
	}
	return goleak.Find()
}

const (
	cart   = "shop.v1.Cart"
	caller = "prod/web-1-a"
)

// shop is a node with the caller's pod.
type shop struct{ *fixture.RouteNode }

func newShop(t *testing.T) shop {
	t.Parallel()
	s := shop{fixture.NewRouteNode(t)}
	s.Add(fixture.NewPod("web-1-a", fixture.NextAddr(), 0)).Spec.Containers[0].Ports = nil
	return s
}

func (s shop) serve(id string, opts ...grpc.ServerOption) *corev1.Pod {
	pod, _ := s.Serve(id, []string{cart}, opts...)
	return pod
}

// expose adds a Service. Sidecars fall back to its ClusterIP, which is therefore a loopback address.
func (s shop) expose(name string, pods ...*corev1.Pod) {
	s.AddService(name, pods...)
	s.ServiceObjects[name][0].(*corev1.Service).Spec.ClusterIP = fixture.NextAddr()
}

// start starts the agent and the caller's sidecar.
func (s shop) start() *fixture.Sidecar {
	s.T.Helper()
	s.Apply()
	return s.StartSidecar(s.T, "delta", caller)
}

// checkOutput returns an error unless the output of a command matches a regular expression.
func (s shop) checkOutput(command, pattern string) error {
	out, errs, _ := fixture.RunCommand(s.T, append(strings.Fields(command), "--admin-socket", s.AdminSocket)...)
	if !regexp.MustCompile(pattern).MatchString(out) {
		return fmt.Errorf("fingerpost %s does not show %s:\n%s%s", command, pattern, out, errs)
	}
	return nil
}

// failing makes a server fail its unary calls with the result of fault.
func failing(fault func(context.Context) error) grpc.ServerOption {
	return grpc.UnaryInterceptor(func(ctx context.Context, _ any, _ *grpc.UnaryServerInfo, _ grpc.UnaryHandler) (any, error) {
		return nil, fault(ctx)
	})
}

func unavailable(context.Context) error { return status.Error(codes.Unavailable, "no database") }

func hang(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}
