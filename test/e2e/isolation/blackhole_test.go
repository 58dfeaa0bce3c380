//go:build integration

package isolation_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// blackhole returns an address that drops SYNs, because its accept queue is full.
func blackhole(t *testing.T) *net.TCPAddr {
	l, err := net.Listen("tcp", testbed.NextAddr()+":0")
	must(t, err)
	t.Cleanup(func() { l.Close() })
	raw, err := l.(*net.TCPListener).SyscallConn()
	must(t, err)
	must(t, raw.Control(func(fd uintptr) { err = syscall.Listen(int(fd), 0) }))
	must(t, err)
	conn, err := net.Dial("tcp", l.Addr().String())
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	return l.Addr().(*net.TCPAddr)
}

// The calls expire before the connect timeout, so none of them fails with its connection.
func TestBlackholedPodIsEjectedWithoutWaitingForStatistics(t *testing.T) {
	n := testbed.NewRouteNode(t)
	n.EditBootstrap = func(b map[string]any) {
		if b["stats_sinks"] == nil {
			t.Fatal("the bootstrap has no stats_sinks")
		}
		delete(b, "stats_sinks")
	}
	addr := blackhole(t)
	lost := n.Add(testbed.NewPod("cart-1-lost", addr.IP.String(), addr.Port))
	lost.Annotations = map[string]string{annotations.Services: fmt.Sprint(addr.Port, "=", cart)}
	good, _ := n.Serve("cart-2-good", []string{cart})
	good.Annotations = map[string]string{annotations.LoadBalancer: "round-robin"} // disables demotion
	lost.Annotations[annotations.LoadBalancer] = "round-robin"
	n.AddService("cart", lost, good)
	n.Apply()
	e, conn := n.StartSidecar(t, "delta", "prod/web"), n.DialAuthority("cart:80")
	var calls sync.WaitGroup
	defer calls.Wait()
	harness.Eventually(t, testbed.Timeout, func() error {
		for range 10 {
			calls.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second/2)
				defer cancel()
				_, _ = demo.Say(ctx, conn, cart)
			})
		}
		if !strings.Contains(e.Admin(t, "/clusters"), addr.String()+"::health_flags::/failed_outlier_check") {
			return errors.New("the pod is not ejected")
		}
		return nil
	})
}
