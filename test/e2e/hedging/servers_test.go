//go:build integration

package hedging_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

const (
	cart = "shop.v1.Cart"
	say  = "/" + cart + "/Say"
)

// What a server does with an attempt. Attempts beyond the end of a call's script succeed.
const (
	hang        = "hang"        // until the attempt is canceled
	hold        = "hold"        // until servers.released is closed, then succeed
	unavailable = "unavailable" // fail with that status
	internal    = "internal"
)

// servers makes the servers of a test follow the script in each call's metadata, and records the attempts.
type servers struct {
	released chan struct{}

	mu       sync.Mutex
	attempts [][]string // the address of each attempt, by call
}

func newServers() *servers { return &servers{released: make(chan struct{})} }

func (s *servers) options() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.ChainUnaryInterceptor(func(ctx context.Context, in any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
			if err := s.act(ctx); err != nil {
				return nil, err
			}
			return next(ctx, in)
		}),
		grpc.ChainStreamInterceptor(func(srv any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
			if err := s.act(stream.Context()); err != nil {
				return err
			}
			return next(srv, stream)
		}),
	}
}

func (s *servers) act(ctx context.Context) error {
	md, _ := metadata.FromIncomingContext(ctx)
	var id int
	if _, err := fmt.Sscan(strings.Join(md["call"], ""), &id); err != nil {
		return nil // a call without a script
	}
	if len(md["x-envoy-retry-on"])+len(md["x-envoy-retry-grpc-on"]) > 0 {
		return status.Errorf(codes.InvalidArgument, "the sidecar's retry headers reached the server: %v", md)
	}
	p, _ := peer.FromContext(ctx)
	s.mu.Lock()
	n := len(s.attempts[id])
	s.attempts[id] = append(s.attempts[id], p.LocalAddr.String())
	s.mu.Unlock()
	if n >= len(md["script"]) {
		return nil
	}
	switch md["script"][n] {
	case hang:
		<-ctx.Done()
	case hold:
		select {
		case <-ctx.Done():
		case <-s.released:
		}
	case unavailable:
		return status.Error(codes.Unavailable, "scripted")
	case internal:
		return status.Error(codes.Internal, "scripted")
	}
	return status.FromContextError(ctx.Err()).Err()
}

// call makes a call, and returns the addresses of its attempts.
func (s *servers) call(t *testing.T, conn *grpc.ClientConn, method string, timeout time.Duration, script ...string) ([]string, error) {
	s.mu.Lock()
	id := len(s.attempts)
	s.attempts = append(s.attempts, nil)
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	ctx = metadata.NewOutgoingContext(ctx, metadata.MD{"call": {fmt.Sprint(id)}, "script": script})
	err := conn.Invoke(ctx, method, wrapperspb.String(""), &wrapperspb.StringValue{})
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.attempts[id]), err
}

// shortTimeout ends calls that are expected to hang. It is many times the hedge delay of the tests.
const shortTimeout = 300 * time.Millisecond

// waitHedged waits until a call whose first attempt hangs is answered by another pod.
func (s *servers) waitHedged(t *testing.T, what string, conn *grpc.ClientConn) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		if at, err := s.call(t, conn, say, 3*shortTimeout, hang); err != nil || len(at) < 2 || at[0] == at[1] {
			return fmt.Errorf("%s: attempts at %v: %v", what, at, err)
		}
		return nil
	})
}

// checkSentOnce checks that neither a slow nor a failed attempt is followed by another.
func (s *servers) checkSentOnce(t *testing.T, what string, conn *grpc.ClientConn, method string) {
	t.Helper()
	if at, err := s.call(t, conn, method, testbed.Timeout, unavailable); status.Code(err) != codes.Unavailable || len(at) != 1 {
		t.Errorf("%s, failed attempt: attempts at %v: %v", what, at, err)
	}
	if at, err := s.call(t, conn, method, shortTimeout, hang); status.Code(err) != codes.DeadlineExceeded || len(at) > 1 {
		t.Errorf("%s, slow attempt: attempts at %v: %v", what, at, err)
	}
}

// hedged returns the annotations that hedge the methods after the delay.
func hedged(delay, methods string) map[string]string {
	return map[string]string{annotations.HedgeDelay: delay, annotations.IdempotentMethods: methods}
}

// addWorkload adds three pods that serve cart, and a Service of the same name.
func (s *servers) addWorkload(m *testbed.RouteNode, name string, annotations map[string]string) []*corev1.Pod {
	var pods []*corev1.Pod
	for _, suffix := range []string{"-1-a", "-1-b", "-1-c"} {
		p, _ := m.Serve(name+suffix, []string{cart}, s.options()...)
		p.Annotations, pods = annotations, append(pods, p)
	}
	m.AddService(name, pods...)
	// The sidecar may connect to the ClusterIP, so it must stay on this machine.
	m.ServiceObjects[name][0].(*corev1.Service).Spec.ClusterIP = testbed.NextAddr()
	return pods
}
