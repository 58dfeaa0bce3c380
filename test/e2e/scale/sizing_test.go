//go:build integration

package scale_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/dataplane/sidecarcost"
	"github.com/fingerpost/fingerpost/internal/testing/fakecluster"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// The control of each figure is the result of the sizing formula.

// recordCPU records the CPU usage of sidecars at several call rates, in millicores.
func recordCPU(t *testing.T, sidecars map[string]*rig.Envoy, call func() error) {
	load(t, 200, sized(3*time.Second, 0), call)
	for _, rate := range []int{50, 200, 1000} {
		before, start := map[string]time.Duration{}, time.Now()
		for name, e := range sidecars {
			before[name] = rig.CPUTime(t, e.Pid())
		}
		load(t, rate, sized(10*time.Second, time.Second/10), call)
		for name, e := range sidecars {
			figure := fmt.Sprint("cpu/", name, "/", rate)
			record(t, figure, 1000*(rig.CPUTime(t, e.Pid())-before[name]).Seconds()/time.Since(start).Seconds())
			record(t, figure+"/control", sidecarcost.Millicores(float64(rate)))
		}
	}
}

// memoryUsage is what a sidecar needs memory for, apart from buffers.
type memoryUsage struct {
	Services, Pods     int // that it calls; a pod counts once per worker that calls it
	Rules, Backends    int // that the sidecar has loaded
	Connections        int // inbound mTLS connections, and tunnels other than InboundGRPCTunnels
	InboundGRPCTunnels int
}

// mebibytes is the memory formula of docs/reference/sizing.md.
func (u memoryUsage) mebibytes() float64 {
	return 18 + 0.15*float64(u.Services) + 0.03*float64(u.Pods) + 0.035*float64(u.Rules) + 0.1*float64(u.Backends) +
		0.035*float64(u.Connections) + 0.11*float64(u.InboundGRPCTunnels)
}

func recordMemory(t *testing.T, name string, e *rig.Envoy, usage memoryUsage) {
	time.Sleep(sized(callstats.FlushInterval+time.Second, 0))
	record(t, "memory/"+name, mebibytes(t, e.Pid()))
	record(t, "memory/"+name+"/control", usage.mebibytes())
}

func TestCallRateCost(t *testing.T) {
	t.Run("plaintext", func(t *testing.T) {
		n := newNode(t)
		n.serve("")
		s := n.cluster.AddService("shop", "cart", 10)
		n.start()
		c := n.addWeb()
		recordCPU(t, map[string]*rig.Envoy{"plaintext": c.Envoy}, callsOn(c.dial(s)))
	})
	t.Run("mTLS", func(t *testing.T) {
		n, web, cart := newTLSPair(t, 0)
		address := n.AddService("cart", cart)
		web.WaitRedirected(address)
		conn := web.Dial(address)
		recordCPU(t, map[string]*rig.Envoy{"mtls-client": web.Sidecar.Envoy, "mtls-server": cart.Sidecar.Envoy}, func() error {
			_, err := testbed.Call(t, conn, fakecluster.GRPCService)
			return err
		})
	})
}

func TestUpstreamsCost(t *testing.T) {
	for name, u := range map[string]memoryUsage{
		"10-pods":      {Services: 1, Pods: 10},
		"1000-pods":    {Services: 1, Pods: 1000},
		"100-services": {Services: 100, Pods: 1000},
		"500-routes":   {Services: 1, Pods: 10, Rules: 500, Backends: 500},
	} {
		u = sized(u, memoryUsage{Services: min(u.Services, 2), Pods: 4, Rules: min(u.Rules, 1)})
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			n.serve("")
			n.addUnrelated(u.Rules, 1, u.Rules)
			var all []*fakecluster.Service
			for i := range u.Services {
				all = append(all, n.cluster.AddService("shop", fmt.Sprint("cart-", i), u.Pods/u.Services))
			}
			n.start("--preload-all-routes")
			c := n.addWeb()
			for _, s := range all {
				conn := c.dial(s)
				for i := range 3 * len(s.Pods) {
					_, err := call(conn, i%min(u.Services, 10))
					must(t, err)
				}
			}
			recordMemory(t, name, c.Envoy, u)
		})
	}
}

func TestIdleTunnelsCost(t *testing.T) {
	tunnels := sized(1000, 2)
	_, web, cart := newTLSPair(t, 0)
	address := cart.IP + ":50051"
	web.WaitRedirected(address)
	for range tunnels {
		_, err := testbed.Call(t, web.Dial(address), fakecluster.GRPCService)
		must(t, err)
	}
	recordMemory(t, "1000-tunnels", web.Sidecar.Envoy, memoryUsage{Connections: tunnels})
	recordMemory(t, "1000-inbound-grpc-tunnels", cart.Sidecar.Envoy, memoryUsage{InboundGRPCTunnels: tunnels})
}
