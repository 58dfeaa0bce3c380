//go:build integration

package endpoints_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// refusedWithin is the time limit for a call to a Service without a ready pod. Such a call takes a few hundred
// milliseconds on an idle machine, and several seconds without the agent's response.
const refusedWithin = time.Second

const waitAnnotation = "fingerpost.dev/wait-for-ready"

// unreadyNode is a node with an agent, a sidecar and the Service prod/cart, which initially has no pods.
type unreadyNode struct {
	*testbed.Node
	w       *testbed.Manifest
	service *corev1.Service
	agent   *testbed.Agent
	sidecar *testbed.Sidecar
	byName  *grpc.ClientConn // dials the Service
	port    int              // shared by all pods; 0 before the first pod
}

// newUnreadyNode creates an unreadyNode. It sets the wait-for-ready annotation unless wait is empty.
func newUnreadyNode(t *testing.T, wait string) *unreadyNode {
	n := &unreadyNode{Node: testbed.NewNode(t), w: testbed.NewManifest(t)}
	n.service = testbed.NewService("cart", 1, "grpc")[0].(*corev1.Service)
	n.service.Spec.ClusterIP = testbed.NextAddr() // nothing listens there, as with kube-proxy and no pod
	if wait != "" {
		n.service.Annotations = map[string]string{waitAnnotation: wait}
	}
	n.write()
	n.agent = n.StartInstance(t, "--source", n.w.Source()).WaitReady()
	n.sidecar = n.StartSidecar(t, "delta", "prod/web")
	n.byName = n.DialSidecar(t, nil, "cart:80")
	return n
}

// write writes the Service with the pods of the manifest behind it.
func (n *unreadyNode) write() {
	n.w.Objects = append([]any{n.service}, testbed.NewService("cart", 1, "grpc", n.w.Pods...)[1:]...)
	n.w.Write()
}

// addPod starts a server, and adds its ready pod to the Service.
func (n *unreadyNode) addPod(id string) (*corev1.Pod, *demo.Sample) {
	server := testbed.StartServer(n.w.T, id, n.port, []string{"shop.Cart"})
	n.port = server.Port()
	pod := n.w.Add(testbed.NewPod(id, server.IP(), server.Port()))
	n.write()
	return pod, server
}

// waitRefused waits until calls fail immediately with UNAVAILABLE and the given reason.
func (n *unreadyNode) waitRefused(t *testing.T, conn *grpc.ClientConn, want string) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		begin := time.Now()
		_, err := testbed.Call(t, conn, "shop.Cart")
		took := time.Since(begin)
		if status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), want) || took > refusedWithin {
			return fmt.Errorf("after %v: %w, want %q", took, err, want)
		}
		return nil
	})
}

// waitCallsWaiting waits until the given number of calls have been waiting for at least the given time.
func (n *unreadyNode) waitCallsWaiting(t *testing.T, number int, least time.Duration) {
	t.Helper()
	begin := time.Now()
	rig.Eventually(t, testbed.Timeout, func() error {
		if got := n.agent.Metric("fingerpost_waiting_calls"); got != fmt.Sprint(number) {
			return fmt.Errorf("%s calls wait, want %d", got, number)
		}
		if time.Since(begin) < least {
			return errors.New("they have not waited for long enough")
		}
		return nil
	})
}

func TestCallWithoutAReadyPodFailsAtOnceWithTheReason(t *testing.T) {
	t.Parallel()
	n := newUnreadyNode(t, "")
	n.waitRefused(t, n.byName, "port 80 of Service prod/cart has no pod")
	pod, _ := n.addPod("cart-1-a")
	testbed.WaitAnsweredBy(t, n.byName, "shop.Cart", "cart-1-a")
	testbed.WaitAnsweredBy(t, n.sidecar.Conn, "shop.Cart", "cart-1-a")
	stream := testbed.OpenStreamTo(t, n.byName, "shop.Cart", "cart-1-a")
	testbed.SetNotReady(pod)
	n.write()
	n.waitRefused(t, n.sidecar.Conn, "ReplicaSet/cart has no ready pod: cart-1-a is not ready")
	n.waitRefused(t, n.DialSidecar(t, nil, "cart:80"), "port 80 of Service prod/cart has no ready pod: cart-1-a is not ready")
	if who, err := testbed.Call(t, n.byName, "shop.Cart"); err != nil || who != "cart-1-a" {
		t.Errorf("a call on an open connection is answered by %q: %v", who, err)
	}
	testbed.CheckStreamStays(t, stream, "cart-1-a")
	if out := n.agent.Run("explain", "call", "-o", "wide", "--from", "prod/web", "--authority", "cart:80", "/shop.Cart/Say"); !strings.Contains(out, "UNAVAILABLE") {
		t.Errorf("explain call:\n%s", out)
	}
	n.sidecar.CheckInSync()
}

// The calls start before the Service has a pod. They include unary calls and streams that have sent a message and
// remain open.
func TestCallWaitsForTheFirstReadyPod(t *testing.T) {
	t.Parallel()
	n := newUnreadyNode(t, "30s")
	const calls = 20
	results := make(chan error, 2*calls)
	for range calls {
		go func() {
			_, err := testbed.Call(t, n.byName, "shop.Cart")
			results <- err
		}()
		go func() {
			stream, err := demo.Chat(testbed.WithTimeout(t), n.byName, "shop.Cart")
			for range 2 {
				if err == nil {
					_, err = stream.Ask("hello")
				}
			}
			results <- err
		}()
	}
	n.waitCallsWaiting(t, 2*calls, 3*time.Second)
	out := n.agent.Run("explain", "call", "-o", "wide", "--from", "prod/web", "--authority", "cart:80", "/shop.Cart/Say")
	if !strings.Contains(out, "waits up to 30s for a ready pod") {
		t.Errorf("explain call:\n%s", out)
	}
	if out := n.agent.Run("explain", "service", "-o", "wide", "prod/cart"); !strings.Contains(out, "calls wait up to 30s for a ready pod") {
		t.Errorf("explain service:\n%s", out)
	}
	_, server := n.addPod("cart-1-a")
	for range 2 * calls {
		if err := <-results; err != nil {
			t.Error(err)
		}
	}
	if got := server.Calls("shop.Cart"); got != 2*calls {
		t.Errorf("the pod got %d calls, want %d", got, 2*calls)
	}
}

// A busy kubelet takes seconds to report that a pod has exited. Until then the pod remains the only endpoint.
func TestCallWaitsWhileTheLastPodHasStoppedAndIsStillReady(t *testing.T) {
	t.Parallel()
	n := newUnreadyNode(t, "30s")
	pod, server := n.addPod("cart-1-a")
	testbed.WaitAnsweredBy(t, n.byName, "shop.Cart", "cart-1-a")
	testbed.Terminate(pod)
	n.write()
	server.GracefulStop()
	result := make(chan error, 1)
	go func() {
		_, err := testbed.Call(t, n.byName, "shop.Cart")
		result <- err
	}()
	n.sidecar.WaitFor(t, testbed.Timeout, func() error {
		for _, text := range n.sidecar.Stats("Cart.upstream_rq_retry$") {
			if retries, _ := strconv.Atoi(text); retries > 40 {
				return nil
			}
		}
		return fmt.Errorf("the call was not repeated for long: %v", n.sidecar.Stats("rq_retry&usedonly"))
	})
	n.w.Remove(pod)
	n.write()
	n.waitCallsWaiting(t, 1, 0)
	n.addPod("cart-1-b")
	if err := <-result; err != nil {
		t.Error(err)
	}
}

// The workload's services have not been discovered yet when the call arrives.
func TestCallByTheServiceAloneWaitsForAWorkloadThatStarts(t *testing.T) {
	t.Parallel()
	n := newUnreadyNode(t, "")
	pod, server := n.w.Serve("cart-1-a", []string{"shop.Cart"})
	pod.Annotations = map[string]string{waitAnnotation: "30s"}
	testbed.SetNotReady(pod)
	n.write()
	result := make(chan error, 1)
	call := func() {
		_, err := testbed.Call(t, n.sidecar.Conn, "shop.Cart")
		result <- err
	}
	go call()
	rig.Eventually(t, testbed.Timeout, func() error {
		select {
		case err := <-result: // the agent does not know the pod yet
			go call()
			return fmt.Errorf("the call does not wait: %w", err)
		default:
		}
		if got := n.agent.Metric("fingerpost_waiting_calls"); got != "1" {
			return fmt.Errorf("%s calls wait, want 1", got)
		}
		return nil
	})
	pod.Status.Conditions[0].Status = corev1.ConditionTrue
	n.write()
	if err := <-result; err != nil {
		t.Error(err)
	}
	if got := server.Calls("shop.Cart"); got != 1 {
		t.Errorf("the pod got %d calls, want 1", got)
	}
}

func TestWaitEndsWithTheCallAndWithItsTime(t *testing.T) {
	t.Parallel()
	n := newUnreadyNode(t, "2s")
	n.waitRefusedAfterWait(t)
	n.waitCallsWaiting(t, 0, 0)

	n = newUnreadyNode(t, "30s") // only the call's deadline ends this wait
	ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()
	if _, err := demo.Say(ctx, n.byName, "shop.Cart"); status.Code(err) != codes.DeadlineExceeded {
		t.Errorf("%v, want DEADLINE_EXCEEDED", err)
	}
	n.waitCallsWaiting(t, 0, 0)
}

func (n *unreadyNode) waitRefusedAfterWait(t *testing.T) {
	t.Helper()
	_, err := testbed.Call(t, n.byName, "shop.Cart")
	if want := "port 80 of Service prod/cart has no pod. Timed out after waiting 2s for a ready pod"; status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), want) {
		t.Errorf("%v, want %q", err, want)
	}
}

// A sidecar buffers only 1 MiB of a call for retries.
func TestLargeCallIsToldToCallAgain(t *testing.T) {
	t.Parallel()
	n := newUnreadyNode(t, "30s")
	result := make(chan error, 1)
	go func() {
		result <- n.byName.Invoke(testbed.WithTimeout(t), "/shop.Cart/Say", wrapperspb.Bytes(make([]byte, 2<<20)), &emptypb.Empty{})
	}()
	n.waitCallsWaiting(t, 1, 0)
	_, server := n.addPod("cart-1-a")
	if err := <-result; status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "more than 1 MiB of messages; retry the call") {
		t.Errorf("%v, want UNAVAILABLE: call again", err)
	}
	if got := server.Calls("shop.Cart"); got != 0 {
		t.Errorf("the pod got %d calls, want none", got)
	}
}

func TestWaitingCallOutlivesItsAgent(t *testing.T) {
	t.Parallel()
	n := newUnreadyNode(t, "30s")
	result := make(chan error, 1)
	go func() {
		_, err := testbed.Call(t, n.byName, "shop.Cart")
		result <- err
	}()
	n.waitCallsWaiting(t, 1, 0)
	first := n.agent
	n.agent = n.StartInstance(t, "--source", n.w.Source()).WaitReady()
	first.WaitTakeover(fmt.Sprintf("off: released to pid %d", n.agent.Process.Process.Pid))
	n.waitCallsWaiting(t, 1, 0)
	first.Stop()
	n.addPod("cart-1-a")
	if err := <-result; err != nil {
		t.Error(err)
	}
}

// Without an agent, the sidecar never learns that the Service has a pod again. A server at the ClusterIP stands in for
// kube-proxy and the new pod.
func TestServiceWithoutPodsIsReachedByClusterIPWithoutAnAgent(t *testing.T) {
	t.Parallel()
	n := newUnreadyNode(t, "")
	n.waitRefused(t, n.byName, "has no pod")
	n.agent.Kill()
	server, err := demo.StartSample("cart-2-a", n.service.Spec.ClusterIP+":80", []string{"shop.Cart"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Stop)
	for i := range 100 {
		if who, err := testbed.Call(t, n.byName, "shop.Cart"); err != nil || who != "cart-2-a" {
			t.Fatalf("call %d is answered by %q: %v", i, who, err)
		}
	}
}

// Envoy alone would retry a hashed call only on the pods. A server at the ClusterIP stands in for kube-proxy and a new pod.
func TestHashedCallsReachTheClusterIPOnlyOnceTheirPodsAreGone(t *testing.T) {
	t.Parallel()
	n := newUnreadyNode(t, "")
	pod, old := n.addPod("cart-1-a")
	pod.Annotations = map[string]string{"fingerpost.dev/load-balancer": "hash:x-user", "fingerpost.dev/outlier-detection": "off"}
	n.write()
	n.sidecar.WaitFor(t, testbed.Timeout, func() error {
		_, _ = testbed.Call(t, n.byName, "shop.Cart")
		if clusters, _ := n.sidecar.Get("/config_dump?resource=dynamic_active_clusters"); !strings.Contains(clusters, `"hashed"`) {
			return errors.New("the calls are not hashed")
		}
		return nil
	})
	testbed.WaitAnsweredBy(t, n.byName, "shop.Cart", "cart-1-a")
	server, err := demo.StartSample("cart-2-a", n.service.Spec.ClusterIP+":80", []string{"shop.Cart"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Stop)
	n.agent.Stop()
	check := func(want string) {
		t.Helper()
		for i := range 20 {
			if who, err := testbed.Call(t, n.byName, "shop.Cart"); err != nil || who != want {
				t.Fatalf("call %d is answered by %q, want %s: %v", i, who, want, err)
			}
		}
	}
	for range 10 { // the module looks at the lease four times a second
		check("cart-1-a")
		time.Sleep(100 * time.Millisecond)
	}
	old.GracefulStop()
	check("cart-2-a")
}

// The only pod is repeatedly added and removed. Each round makes calls both by Service name and by gRPC service name.
func TestScaledToZeroAndBackUnderConstantCalls(t *testing.T) {
	t.Parallel()
	const rounds = 10
	for _, wait := range []string{"", "30s"} {
		t.Run("wait="+wait, func(t *testing.T) {
			t.Parallel()
			n := newUnreadyNode(t, wait)
			pod, server := n.addPod("cart-1-0")
			conns := []*grpc.ClientConn{n.byName, n.sidecar.Conn}
			for _, conn := range conns {
				testbed.WaitAnsweredBy(t, conn, "shop.Cart", "cart-1-0")
			}
			var readySince atomic.Int64 // Unix time in nanoseconds; 0 while no pod is ready
			end := make(chan struct{})
			var callers sync.WaitGroup
			for i, conn := range conns {
				name := []string{"the Service", "the gRPC service alone"}[i]
				callers.Go(func() {
					for {
						select {
						case <-end:
							return
						default:
						}
						since := readySince.Load()
						if _, err := testbed.Call(t, conn, "shop.Cart"); err != nil && (wait != "" || since != 0 && since == readySince.Load()) {
							t.Errorf("a call of %s, ready since %v, failed: %v", name, time.Unix(0, since), err)
						}
					}
				})
			}
			stop := sync.OnceFunc(func() { close(end); callers.Wait() })
			t.Cleanup(stop)
			readySince.Store(time.Now().UnixNano())
			for i := range rounds {
				readySince.Store(0)
				n.w.Remove(pod)
				n.write()
				server.GracefulStop()
				if i%2 == 0 { // otherwise the pod is replaced immediately
					n.waitWithoutEndpoint(t, wait)
				}
				pod, server = n.addPod(fmt.Sprintf("cart-1-%d", i+1))
				n.agent.WaitProvider("shop.Cart", pod.Name+", 0 conflicting")
				readySince.Store(time.Now().UnixNano())
				for _, conn := range conns {
					testbed.WaitAnsweredBy(t, conn, "shop.Cart", pod.Name)
				}
			}
			stop()
		})
	}
}

// waitWithoutEndpoint waits until calls are refused, or wait for a pod.
func (n *unreadyNode) waitWithoutEndpoint(t *testing.T, wait string) {
	t.Helper()
	if wait == "" {
		n.waitRefused(t, n.byName, "has no pod")
	} else {
		n.waitCallsWaiting(t, 2, 0)
	}
}
