//go:build integration

package costs_test

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/mtlsfixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

var busyTime = flag.Duration("busy-time", 2*time.Second, "how long TestBusyNode measures each setup in a round")

// busyNode has client pods whose applications keep all cores busy, one pod at a time. The server runs outside their
// cgroups.
type busyNode struct {
	t        *testing.T
	node     *testbed.TLSNode
	neighbor *rig.CPUGroup // another pod that requests one CPU

	prioritized, unprioritized, direct busyClient
	samples                            figures
	failed                             map[string]float64
}

type busyClient struct {
	*mtlsfixture.Containers
	name, address string
}

// busyLoad is what happens on the node during a measurement.
type busyLoad struct {
	rate        int
	hasNeighbor bool
	isInside    bool // the caller shares the application's cgroup
}

func (l busyLoad) String() string {
	name := fmt.Sprint(l.rate)
	if l.rate == flood {
		name = "flood"
	}
	if l.isInside {
		name += "-inside"
	}
	if l.hasNeighbor {
		name += "-neighbor"
	}
	return name
}

func newBusyNode(t *testing.T) *busyNode {
	n := testbed.NewTLSNode(t, nil)
	kubepods := mtlsfixture.StartPriority(n)
	server := n.NewPod("cart-1-a", mtls.Disabled).Serve(cartService)
	address := n.AddService("cart", server)
	pod := func(id string) *mtlsfixture.Containers {
		return mtlsfixture.NewContainers(n, kubepods, id, mtls.Disabled)
	}
	b := &busyNode{
		t:             t,
		node:          n,
		neighbor:      kubepods.Child("neighbor").Request(mtlsfixture.AppRequest),
		prioritized:   busyClient{pod("web-1-a").StartProxy().ReportProxy().WaitPrioritized(), "default", address},
		unprioritized: busyClient{pod("before-1-a").StartProxy(), "no-priority", address},
		direct:        busyClient{pod("direct-1-a"), "no-sidecar", server.IP + ":50051"},
		samples:       figures{},
		failed:        map[string]float64{},
	}
	for _, c := range []busyClient{b.prioritized, b.unprioritized, b.direct} {
		testbed.WaitAnsweredBy(t, c.Dial(c.address), cartService, "cart-1-a")
	}
	return b
}

// measure adds samples of the latency, of the application's share of its pod's CPU time, and of the neighbor's share of
// both pods' CPU time. The rest of the node's CPU time goes to the caller and the server, which work less if calls fail.
func (b *busyNode) measure(c busyClient, load busyLoad, duration time.Duration) {
	var loops []*rig.Loops
	var appBefore, podBefore, neighborBefore time.Duration
	var callerGroup *rig.CPUGroup
	if load.isInside {
		callerGroup = c.App
	}
	report := callFrom(b.t, c.TLSPod, callerGroup, c.address, load.rate, duration, func() {
		loops = append(loops, c.App.KeepBusy())
		if load.hasNeighbor {
			loops = append(loops, b.neighbor.KeepBusy())
		}
		appBefore = c.App.CPUTime()
		podBefore = c.Group.CPUTime()
		neighborBefore = b.neighbor.CPUTime()
	})
	app := float64(c.App.CPUTime() - appBefore)
	pod := float64(c.Group.CPUTime() - podBefore)
	neighbor := float64(b.neighbor.CPUTime() - neighborBefore)
	for _, l := range loops {
		l.Stop()
	}
	name := load.String() + "/" + c.name
	b.samples.add(name, "application-share", 100*app/pod)
	b.samples.add(name, "neighbor-share", 100*neighbor/(neighbor+pod))
	b.samples[name+"/p50"] = append(b.samples[name+"/p50"], report.Latencies...)
	b.failed[name] += report.Failed
	// A starved sidecar works off its backlog before the next measurement.
	testbed.WaitAnsweredBy(b.t, c.Dial(c.address), cartService, "cart-1-a")
}

// TestBusyNode measures calls with and without sidecar priority. Without -cost-file, it only floods both sidecars, and
// checks how each pod divides its CPU time.
func TestBusyNode(t *testing.T) {
	b := newBusyNode(t)
	loads := []busyLoad{{rate: flood}}
	if *costFile != "" {
		for _, rate := range []int{50, 200, 1000} {
			loads = append(loads, busyLoad{rate: rate}, busyLoad{rate: rate, hasNeighbor: true})
		}
		loads = append(loads, busyLoad{rate: 200, hasNeighbor: true, isInside: true})
	}
	for range *costRounds {
		for _, load := range loads {
			b.measure(b.prioritized, load, *busyTime)
			b.measure(b.unprioritized, load, *busyTime)
			if load.isInside {
				b.measure(b.direct, load, *busyTime)
			}
		}
	}
	for name, count := range b.failed {
		b.samples.add(name, "failed", 100*count/float64(len(b.samples[name+"/p50"])))
	}
	writeFigures(t, b.samples)

	with := quantile(b.samples["flood/default/application-share"], 0.5)
	without := quantile(b.samples["flood/no-priority/application-share"], 0.5)
	if with < 20 || 100-with < 2*(100-without) {
		t.Errorf("next to a flooded sidecar, the application gets %.0f%% of its pod's CPU time, and %.0f%% without priority; "+
			"want at least 20%%, and twice the share for the sidecar", with, without)
	}
}

// Priority cannot help a sidecar whose whole pod requests too little. The control is a pod that requests enough.
func TestStarvingSidecarIsReported(t *testing.T) {
	b := newBusyNode(t)
	c := b.prioritized
	isReported := func() bool {
		return slices.ContainsFunc(b.node.Agent.Status().Problems, func(p diagnosis.Problem) bool {
			return p.Is(diagnosis.SidecarStarved) && p.HasPod(c.ID)
		})
	}
	const twoWindows = 45 * time.Second
	b.measure(c, busyLoad{rate: 100, hasNeighbor: true}, twoWindows)
	p99 := quantile(b.samples["100-neighbor/default/p50"], 0.99)
	keepsUp := p99 < 100 // on an overloaded machine, the report can be right
	if keepsUp && isReported() {
		t.Errorf("a sidecar with a p99 of %.0f ms is reported", p99)
	}
	c.Group.Request(25)
	b.measure(c, busyLoad{rate: 500, hasNeighbor: true}, twoWindows)
	if !isReported() {
		t.Errorf("a starving sidecar is not reported; %.0f calls failed", b.failed["500-neighbor/default"])
	}
}

func TestSidecarKeepsItsWeight(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	kubepods := mtlsfixture.StartPriority(n)
	bySocket := mtlsfixture.NewContainers(n, kubepods, "web-1-a", mtls.Strict)
	byTLS := mtlsfixture.NewContainers(n, kubepods, "restricted-1-a", mtls.Disabled)
	byTLS.Bootstrap.AgentAddress = n.Address
	pods := []*mtlsfixture.Containers{bySocket, byTLS}
	for _, c := range pods {
		c.StartProxy().ReportProxy().WaitPrioritized()
		c.Sidecar.Stop()
		c.Proxy.Remove()
		c.StartProxy().ReportProxy().WaitPrioritized()
	}

	n.Agent.Stop()
	bySocket.WaitPrioritized()
	byTLS.Proxy.Request(mtlsfixture.SidecarRequest)
	n.RestartAgent("--sidecar-priority")
	byTLS.WaitPrioritized()
	if state := n.Agent.Status().Parts["sidecar-priority"]; state != "on" {
		t.Errorf("sidecar-priority is %s", state)
	}
}
