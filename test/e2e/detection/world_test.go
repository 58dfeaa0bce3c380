//go:build integration

package detection_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// resetWindow exceeds the time that an agent takes to find a connection on a detected port, and to wait for a pause.
const resetWindow = 22 * time.Second

// world is one node, with the pods that all histories share.
type world struct {
	*testbed.TLSNode
	servers []*testbed.TLSPod
	// web and secondWeb are one workload, which uses gRPC. neighbor is another, which uses HTTP/1.1. stranger is in
	// another namespace, and control has no sidecar.
	web, secondWeb, neighbor, stranger, control *testbed.TLSPod
	jobs                                        [2]*testbed.TLSPod // have no controller

	end        chan struct{}
	finish     func() // ends all clients, and waits for them
	clients    sync.WaitGroup
	detectedAt time.Time // the last port
	// stalls has the times at which this process resumed, after it had stopped for as long as the agent takes for a pause.
	// Read it after finish.
	stalls []time.Time
}

func newWorld(t *testing.T) *world {
	t.Setenv("FINGERPOST_BALANCE_DETECTED_PORTS", "true") // as the chart does, for each agent
	w := &world{TLSNode: testbed.NewTLSNode(t, nil), end: make(chan struct{})}
	unnamed := func(p *corev1.Pod) { p.Spec.Containers[0].Ports[0].Name = "" }
	for _, id := range []string{"cart-1-a", "cart-1-b", "cart-1-c"} {
		p := w.NewPod(id, mtls.Disabled, unnamed)
		serve(t, p, w.end)
		w.servers = append(w.servers, p)
	}
	w.web = w.NewPod("web-1-a", mtls.Disabled, unnamed).StartSidecar()
	w.secondWeb = w.NewPod("web-1-b", mtls.Disabled, unnamed)
	w.neighbor = w.NewPod("neighbor-1-a", mtls.Disabled, unnamed).StartSidecar()
	w.control = w.NewPod("control-1-a", mtls.Disabled, unnamed)
	for i := range w.jobs {
		w.jobs[i] = w.NewPod(fmt.Sprint("export-1-", i), mtls.Disabled, unnamed, func(p *corev1.Pod) { p.OwnerReferences = nil })
	}
	w.jobs[0].StartSidecar()

	// The stranger's workload has the neighbor's name. This must be the last pod, because the copy numbers its pods too.
	other := *w.TLSNode
	other.API = testbed.NewClusterIn(t, w.API.APIServer)
	w.stranger = other.NewPod("neighbor-1-a", mtls.Disabled, unnamed).StartSidecar()

	w.finish = sync.OnceFunc(func() {
		close(w.end)
		w.clients.Wait()
	})
	t.Cleanup(w.finish)
	w.clients.Go(w.watchStalls)
	return w
}

func (w *world) watchStalls() {
	const tick, stall = 10 * time.Millisecond, 100 * time.Millisecond
	for last := time.Now(); w.pause(tick); last = time.Now() {
		if time.Since(last) > stall {
			w.stalls = append(w.stalls, time.Now())
		}
	}
}

// stalledAround reports whether a stall ended within a second of at.
func (w *world) stalledAround(at time.Time) bool {
	return slices.ContainsFunc(w.stalls, func(end time.Time) bool { return end.Sub(at).Abs() < time.Second })
}

// outlastResets waits until the agent would have reset any connection that it is going to reset. No event marks a reset
// that does not happen.
func (w *world) outlastResets() { time.Sleep(time.Until(w.detectedAt.Add(resetWindow))) }

// pause reports whether a client should continue after a pause.
func (w *world) pause(d time.Duration) bool {
	select {
	case <-w.end:
		return false
	case <-time.After(d):
		return !notify.IsClosed(w.end)
	}
}
