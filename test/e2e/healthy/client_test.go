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
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/rig"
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
}

// caller keeps calling one server.
type caller struct {
	name      string
	succeeded atomic.Int64
	isDirect  atomic.Bool // the last successful call did not go through a sidecar
	stop      func()      // lets the call in flight finish, and closes the connection
}

func (w *world) startCaller(from string, conn *grpc.ClientConn, to *workload, pause time.Duration) *caller {
	c := &caller{name: from + " to " + to.name}
	end := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		for {
			w.call(c, conn, to)
			select {
			case <-end:
				return
			case <-time.After(pause):
			}
		}
	})
	c.stop = sync.OnceFunc(func() {
		close(end)
		running.Wait()
		conn.Close()
	})
	w.T.Cleanup(c.stop)
	return c
}

func (w *world) call(c *caller, conn *grpc.ClientConn, to *workload) {
	ctx, cancel := context.WithTimeout(w.T.Context(), testbed.Timeout)
	defer cancel()
	var ends peer.Peer
	_, err := demo.Say(ctx, conn, to.grpcService(), grpc.Peer(&ends))
	w.tally.calls.Add(1)
	switch s := status.Convert(err); {
	case s.Code() == codes.OK || s.Code() == codes.NotFound:
		local, isTCP := ends.LocalAddr.(*net.TCPAddr)
		c.isDirect.Store(isTCP && !local.IP.IsLoopback())
		c.succeeded.Add(1)
	case s.Message() == failureMessage:
		w.tally.intended.Add(1)
	case w.T.Context().Err() == nil:
		const maxLogged = 3
		if n := w.tally.unintended.Add(1); n <= maxLogged {
			w.T.Logf("%s: a call from %s failed: %v", w.observer.currentStep(), c.name, err)
		}
	}
}

func (c *caller) waitForCalls(t *testing.T) {
	want := c.succeeded.Load() + 3
	rig.Until(t, testbed.Timeout, "calls from "+c.name+" succeed", func() bool { return c.succeeded.Load() >= want })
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
	p := w.NewPod(w.nextPod(name, w.pods), w.tlsMode(), append(edits, withoutPorts, withSidecar)...)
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
	address := fmt.Sprint(to.clusterIP, ":", servicePort)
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

// startProxyless starts a pod whose gRPC library is the xDS client.
func (w *world) startProxyless(to *workload) *caller {
	p := w.NewPod(w.nextPod("mobile", 1), mtls.Disabled, withoutPorts).SetReady()
	c := w.startCaller(p.Pod.Name, w.DialProxyless(w.T, p.ID, to.grpcService()), to, longPause)
	c.waitForCalls(w.T)
	w.observer.watch(explainPod(p.ID))
	return c
}
