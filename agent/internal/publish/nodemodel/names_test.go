//go:build integration

package nodemodel_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/internal/testing/fakecluster"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

func (c *caller) subscribe(cluster string) {
	c.mu.Lock()
	c.subscribeLocked(xds.Cluster, cluster, true)
	c.mu.Unlock()
	time.Sleep(step)
}

func (c *caller) checkHas(when, cluster string, want bool) {
	c.node.t.Helper()
	time.Sleep(step)
	c.mu.Lock()
	defer c.mu.Unlock()
	if got := c.held[xds.Cluster][cluster] != nil; got != want {
		c.node.t.Errorf("%s: the sidecar has %s: %t, want %t", when, cluster, got, want)
	}
}

func TestPlaceholderLastsAsLongAsItIsCalled(t *testing.T) {
	forEachMode(t, func(t *testing.T, tls string) {
		n := startNode(t, fakecluster.New(), realMaps)
		s, c := n.cluster.AddService("shop", "cart", 1, withTLS(tls)), n.addCaller("shop", "Job", "web", tls)
		name := clustername.ForAuthority(s.Authority(), fakecluster.GRPCService).Name
		c.call(s)
		s.Delete()
		for range 3 {
			time.Sleep(4 * time.Minute)
			c.checkHas("while it is called", name, true)
			n.agent.publisher.KeepClusters("shop", name)
		}
		time.Sleep(6 * time.Minute)
		c.checkHas("without calls", name, false)
		c.reconnect()
		c.checkHas("after a reconnect", name, false)
		n.agent.publisher.KeepClusters("shop", name)
		c.reconnect()
		time.Sleep(time.Hour)
		c.checkHas("an hour after another call", name, true)
	})
}

func TestWaitingCallWakesTheExpiredNamesOfItsService(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		n := startNode(t, fakecluster.New(), realMaps)
		s, c := n.cluster.AddService("shop", "cart", 1), n.addCaller("shop", "Job", "web", "")
		name := clustername.ForAuthority(s.Authority(), fakecluster.GRPCService).Name
		services := []string{fakecluster.GRPCService}
		c.call(s)
		s.Delete()
		time.Sleep(6 * time.Minute)
		n.agent.publisher.WakeClusters("other", services)
		n.agent.publisher.WakeClusters("shop", []string{"other.Service"})
		c.checkHas("while other calls wait", name, false)
		n.agent.publisher.WakeClusters("shop", services)
		c.checkHas("while a call waits", name, true)
		time.Sleep(6 * time.Minute)
		c.checkHas("if that call was to another name", name, false)
		n.agent.publisher.WakeClusters("shop", services)
		n.agent.publisher.KeepClusters("shop", name)
		time.Sleep(time.Hour)
		c.checkHas("an hour after a call to this name", name, true)
	})
}

// reconnect ends the stream, as a certificate renewal does.
func (c *caller) reconnect() {
	time.Sleep(step)
	c.mu.Lock()
	_ = c.stream.CloseSend()
	c.mu.Unlock()
	time.Sleep(step)
}

func TestSidecarRequestsClustersAgainOnceItsUnknownNamesExpire(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		n := startNode(t, fakecluster.New(), realMaps)
		s, c := n.cluster.AddService("shop", "cart", 1), n.addCaller("shop", "Job", "web", "")
		unimplemented := resources.RedirectedCluster(n.numberOf(s.Address()), "shop.Optional")
		c.subscribe(unimplemented)
		for i := range 70 {
			c.subscribe(fmt.Sprint("at/typo-", i, ":80/shop.Cart"))
		}
		if c.reconnect(); !c.isLimited() {
			t.Error("the sidecar may request any number of unknown names")
		}
		time.Sleep(24*time.Hour + time.Minute)
		c.checkHas("after a day", "at/typo-0:80/shop.Cart", false)
		c.checkHas("after a day", unimplemented, true)
		c.call(s)
	})
}

func TestFirstTLSPodGetsNoConfigurationBeforePodsHaveRules(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		n := startNode(t, fakecluster.New(), realMaps)
		s := n.cluster.AddService("shop", "cart", 1, withTLS(mtls.Strict))
		time.Sleep(step)
		n.kernel.writeTime.Store(int64(time.Second))
		c := n.addCaller("shop", "Job", "web", mtls.Strict)
		if sent := n.sentResources.Load(); sent > 0 {
			t.Errorf("the sidecar got %d resources while the rules were being written", sent)
		}
		n.kernel.writeTime.Store(0)
		time.Sleep(time.Second)
		c.dialPod(s.Pods[0])
	})
}
