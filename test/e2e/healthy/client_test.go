//go:build integration

package healthy_test

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// The pauses between calls. An ordinary server gets enough calls to fail one within a history.
const (
	shortPause = 8 * time.Millisecond
	longPause  = 40 * time.Millisecond
)

// tally counts the calls of all clients.
type tally struct {
	calls, intended, unintended atomic.Int64
	renewals                    atomic.Int64 // watches that delivered messages until their deadline
}

// caller keeps calling and watching one server.
type caller struct {
	name      string
	to        *workload
	succeeded atomic.Int64 // unary calls
	messages  atomic.Int64 // of watches
	renewals  atomic.Int64
	isDirect  atomic.Bool // the last successful unary call did not go through a sidecar
	stop      func()      // lets the unary call in flight finish, cancels the watches, and closes the connection
}

func (w *world) startCaller(from string, conn *grpc.ClientConn, to *workload, pause time.Duration) *caller {
	c := &caller{name: from + " to " + to.name, to: to}
	untilExit, exit := context.WithCancel(w.T.Context())
	var running sync.WaitGroup
	repeat := func(call func()) {
		running.Go(func() {
			call()
			for notify.Sleep(untilExit, pause) {
				call()
			}
		})
	}
	if to.kind != onlyWatched {
		repeat(func() { w.call(c, conn) })
	}
	for range watchesPerCaller[to.kind] {
		repeat(func() { w.watch(untilExit, c, conn) })
	}
	c.stop = sync.OnceFunc(func() {
		exit()
		running.Wait()
		conn.Close()
	})
	w.T.Cleanup(c.stop)
	return c
}

func (w *world) call(c *caller, conn *grpc.ClientConn) {
	ctx, cancel := context.WithTimeout(w.T.Context(), testbed.Timeout)
	defer cancel()
	var ends peer.Peer
	_, err := demo.Say(ctx, conn, c.to.grpcService(), grpc.Peer(&ends))
	w.tally.calls.Add(1)
	switch s := status.Convert(err); {
	case s.Code() == codes.OK || s.Code() == codes.NotFound:
		local, isTCP := ends.LocalAddr.(*net.TCPAddr)
		c.isDirect.Store(isTCP && !local.IP.IsLoopback())
		c.succeeded.Add(1)
	case s.Message() == failureMessage:
		w.tally.intended.Add(1)
	case w.T.Context().Err() == nil:
		w.countUnintendedFailure(c, err)
	}
}

func (w *world) countUnintendedFailure(c *caller, err error) {
	const maxLogged = 10
	n := w.tally.unintended.Add(1)
	if n <= maxLogged {
		w.T.Logf("%s: a call from %s failed: %v", w.observer.currentStep(), c.name, err)
	}
}

func (c *caller) waitForCalls(t *testing.T) {
	waitForMore := func(count *atomic.Int64, n int, what string) {
		want := count.Load() + int64(n)
		rig.Until(t, testbed.Timeout, what, func() bool { return count.Load() >= want })
	}
	if c.to.kind != onlyWatched {
		waitForMore(&c.succeeded, 3, "calls from "+c.name+" succeed")
	}
	waitForMore(&c.messages, watchesPerCaller[c.to.kind], "watches from "+c.name+" deliver messages")
}

// client is a pod with a sidecar.
type client struct {
	*testbed.TLSPod
	w       *world
	callers map[*workload]*caller
}

// withSidecar declares the sidecar of a pod without mTLS.
func withSidecar(p *corev1.Pod) {
	if len(p.Spec.Containers) == 1 {
		p.Spec.Containers = append(p.Spec.Containers, corev1.Container{Name: "sidecar"})
	}
}

func withoutPorts(p *corev1.Pod) { p.Spec.Containers[0].Ports = nil }

func (w *world) newClient(name string, edits ...func(*corev1.Pod)) *client {
	p := w.NewPod(w.nextPod(name, w.pods), w.podTLSLabel(), append(edits, withoutPorts, withSidecar)...)
	return &client{TLSPod: p.StartSidecar().SetReady(), w: w, callers: map[*workload]*caller{}}
}

// startClient starts a new revision of the workload that calls every server.
func (w *world) startClient() *client {
	c := w.newClient("web")
	for _, server := range w.servers {
		c.keepCalling(server)
	}
	w.observer.watch(explainPod(c.ID))
	w.observer.watch(explainWorkload(w.qualified("web")))
	return c
}

func (c *client) dial(to *workload) *grpc.ClientConn {
	if to.kind != unmarkedPort { // the agent resets a connection that predates its rule, which fails the watches on it
		c.w.waitForExplanation(explainCall(c.ID, to), "the call goes through the sidecar",
			func(e *explanation) bool { return e.Code == "OK" && e.Cluster != "" })
	}
	address := fmt.Sprint(to.service.clusterIP, ":", servicePort)
	return testbed.DialFrom(c.w.T, c.Network, address, grpc.WithAuthority(to.authority()))
}

func (c *client) keepCalling(to *workload) {
	pause := longPause
	if to.kind == ordinary {
		pause = shortPause
	}
	c.callers[to] = c.w.startCaller(c.Pod.Name, c.dial(to), to, pause)
	c.callers[to].waitForCalls(c.w.T)
	c.w.observer.watch(explainCall(c.ID, to))
}

func (c *client) stopCalling(to *workload) {
	c.w.observer.unwatch(explainCall(c.ID, to))
	c.callers[to].stop()
	delete(c.callers, to)
}

// waitForDetection waits until the connections to unmarked ports have moved to the sidecar. A new agent never moves a
// connection that its predecessor left direct, so that connection would deserve its warning.
func (c *client) waitForDetection() {
	for to, calls := range c.callers {
		if to.kind == unmarkedPort {
			rig.Until(c.w.T, testbed.Timeout, "calls from "+calls.name+" are redirected",
				func() bool { return !calls.isDirect.Load() })
		}
	}
}

func (c *client) terminate() {
	w := c.w
	w.observer.unwatch(explainPod(c.ID))
	for to := range c.callers {
		w.observer.unwatch(explainCall(c.ID, to))
	}
	exit := func() {
		for to := range c.callers {
			c.stopCalling(to)
		}
	}
	w.interleave(
		[]func(){exit, c.Sidecar.Stop},
		[]func(){func() { w.API.Terminate(w.T, c.Pod) }, func() { w.API.Remove(w.T, c.Pod) }})
}

// runJob runs a Job that makes a few calls. Its finished pod stays.
func (w *world) runJob(to *workload) {
	c := w.newClient("report", func(p *corev1.Pod) {
		delete(p.Labels, "pod-template-hash")
		p.OwnerReferences = []metav1.OwnerReference{harness.OwnedBy("Job", "report", types.UID("report-"+w.API.NS))}
	})
	calls := w.startCaller(c.Pod.Name, c.dial(to), to, shortPause)
	calls.waitForCalls(w.T)
	succeed := func() {
		w.API.SetStatus(w.T, w.API.NS, c.Pod.Name, func(s *corev1.PodStatus) {
			s.Phase = corev1.PodSucceeded
			s.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionFalse}}
		})
	}
	w.interleave([]func(){calls.stop, c.Sidecar.Stop, succeed})
}
