//go:build integration

package healthy_test

import (
	"fmt"
	"slices"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// proxyless is a pod whose gRPC library is the xDS client.
type proxyless struct {
	*testbed.TLSPod
	w       *world
	callers []*caller
}

// startProxyless calls the first server by its gRPC service, and each server with watches by its Service, so that
// routes apply.
func (w *world) startProxyless() *proxyless {
	p := &proxyless{TLSPod: w.NewPod(w.nextPod("mobile", 1), mtls.Disabled, withoutPorts).SetReady(), w: w}
	p.keepCalling(w.servers[0], w.servers[0].grpcService())
	for _, to := range w.servers {
		if watchesPerCaller[to.kind] > 0 {
			p.keepCalling(to, fmt.Sprintf("%s.%s:%d", to.name, w.API.NS, servicePort))
		}
	}
	w.observer.watch(explainPod(p.ID))
	return p
}

func (p *proxyless) keepCalling(to *workload, target string) {
	w := p.w
	c := w.startCaller(p.Pod.Name, w.DialProxyless(w.T, p.ID, target), to, longPause)
	c.waitForCalls(w.T)
	p.callers = append(p.callers, c)
}

func (p *proxyless) stopCalling(to *workload) {
	for _, c := range p.callers {
		if c.to == to {
			c.stop()
		}
	}
	p.callers = slices.DeleteFunc(p.callers, func(c *caller) bool { return c.to == to })
}

func (p *proxyless) terminate() {
	w := p.w
	w.observer.unwatch(explainPod(p.ID))
	w.API.Terminate(w.T, p.Pod)
	for _, c := range p.callers {
		c.stop()
	}
	w.API.Remove(w.T, p.Pod)
}
