//go:build integration

// Package demotion_test tests adaptive load balancing with real agents and sidecars. Statistics and
// timing are tested in agent/internal/balance, and measured by make bench ONLY=balance/.
package demotion_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }

const (
	cart = "shop.v1.Cart"
	// timeout covers a recovery, which waits for a few calls at a low weight.
	timeout = 2 * time.Minute
)

// A fault runs before each call of a pod.
type fault func(context.Context) error

func failing(context.Context) error { return status.Error(codes.Unavailable, "no database") }

func rejecting(context.Context) error { return status.Error(codes.Unauthenticated, "stale key") }

func hanging(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

func slow(context.Context) error {
	time.Sleep(300 * time.Millisecond)
	return nil
}

// faultyPod is a server whose fault can be changed.
type faultyPod struct {
	fault atomic.Pointer[fault]
	calls atomic.Int64

	sawInternalHeader atomic.Bool
}

func (p *faultyPod) option() grpc.ServerOption {
	return grpc.UnaryInterceptor(func(ctx context.Context, in any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
		p.calls.Add(1)
		p.sawInternalHeader.CompareAndSwap(false, metadata.ValueFromIncomingContext(ctx, "fingerpost-close") != nil)
		if f := p.fault.Load(); f != nil {
			if err := (*f)(ctx); err != nil {
				return nil, err
			}
		}
		return handle(ctx, in)
	})
}

// keepCalling makes about 200 calls a second until the test ends, and returns their count.
func keepCalling(t *testing.T, conn *grpc.ClientConn) *atomic.Int64 {
	var calls atomic.Int64
	var all sync.WaitGroup
	t.Cleanup(all.Wait)
	all.Go(func() {
		tick := time.NewTicker(5 * time.Millisecond)
		defer tick.Stop()
		for t.Context().Err() == nil {
			<-tick.C
			all.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				_, _ = demo.Say(ctx, conn, cart) // the tests look at where calls go
				calls.Add(1)
			})
		}
	})
	return &calls
}

// waitShare waits until the pod's share of 300 consecutive calls is within the bounds.
func waitShare(t *testing.T, pod *faultyPod, calls *atomic.Int64, least, most float64) {
	t.Helper()
	waitRatio(t, &pod.calls, calls, least, most)
}

// waitRatio is waitShare for any count of calls.
func waitRatio(t *testing.T, part, calls *atomic.Int64, least, most float64) {
	t.Helper()
	own, all, last := part.Load(), calls.Load(), -1.0
	rig.Eventually(t, timeout, func() error {
		if n := calls.Load() - all; n >= 300 {
			last, own, all = float64(part.Load()-own)/float64(n), part.Load(), calls.Load()
		}
		if last < least || last > most {
			return fmt.Errorf("counted %.3f of the calls, want %v to %v", last, least, most)
		}
		return nil
	})
}

// demotions lists the agent's demotions as "CALLERS' NAMESPACE: POD REASON".
func demotions(t *testing.T, a *testbed.Agent) (all []string) {
	t.Helper()
	_, body, err := a.Get(adminapi.Pools.Path)
	var pools []callstats.Pool
	if err == nil {
		err = json.Unmarshal([]byte(body), &pools)
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, pool := range pools {
		for _, pod := range pool.Pods {
			if pod.Demotion != nil {
				all = append(all, fmt.Sprintf("%s: %s %s", pool.Namespace, pod.Callee.Pod, pod.Demotion.Reason))
			}
		}
	}
	return all
}

func waitDemotions(t *testing.T, a *testbed.Agent, want ...string) {
	t.Helper()
	rig.Eventually(t, timeout, func() error {
		if got := demotions(t, a); !slices.Equal(got, want) {
			return fmt.Errorf("demotions are %q, want %q", got, want)
		}
		return nil
	})
}

// newCart returns a node with the Service prod/cart of three pods, and its first pod. The callers are web-1-a in prod
// and shop-1-b in other. The options apply to the other two pods.
func newCart(t *testing.T, others ...grpc.ServerOption) (*testbed.RouteNode, *faultyPod) {
	n, first := testbed.NewRouteNode(t), &faultyPod{}
	n.Serve("cart-1-a", []string{cart}, first.option())
	n.Serve("cart-1-b", []string{cart}, others...)
	n.Serve("cart-1-c", []string{cart}, others...)
	n.AddService("cart", n.Pods...)
	n.Add(testbed.NewPod("web-1-a", testbed.NextAddr(), 80)).Spec.Containers[0].Ports = nil
	other := n.Add(testbed.NewPod("shop-1-b", testbed.NextAddr(), 80))
	other.Namespace, other.Spec.Containers[0].Ports = "other", nil
	return n, first
}

// annotate sets the annotations of the pods of [newCart].
func annotate(n *testbed.RouteNode, annotations map[string]string) {
	for _, pod := range n.Pods[:3] {
		pod.Annotations = annotations
	}
}
