//go:build integration

package commands_test

import (
	"errors"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

// A wait succeeds once the service is served and every client that requested it has
// acknowledged it. A client without configuration must not count as ready (istio#49929).
func TestWaitEndsOnceTheServiceIsServedAndAcknowledged(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	w.Serve("web-1-a", []string{"shop.Web"})
	s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	s.StartWait(t, "--service", "shop.Web").CheckEnd(0, "")
	s.StartWait(t, "--service", "prod/shop.Web").CheckEnd(0, "")
	s.StartWait(t, "--service", "shop.Cart", "--timeout", "300ms").CheckEnd(1, "wait: timed out after 300ms: shop.Cart is not served: no workload")
	s.StartWait(t, "--service", "test/shop.Web", "--timeout", "300ms").CheckEnd(1, "test/shop.Web is not served")

	// Client prod/a also requests shop.Cart, which no pod serves yet.
	connect := func(id string, delta bool, reply func(client.Response) client.Reply, names ...string) {
		c := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: delta, Node: &corev3.Node{Id: id}, Reply: reply})
		c.MustSubscribe(xds.Cluster)
		c.MustSubscribe(xds.Endpoint, names...)
	}
	connect("prod/a", true, nil, "prod/shop.Web", "prod/shop.Cart")
	connect("prod/b", false, nil, "prod/shop.Web")
	s.StartWait(t, "--service", "shop.Web").CheckEnd(0, "")
	waits := s.StartWait(t, "--service", "shop.Cart")
	late := s.StartWait(t, "--service", "shop.Cart", "--timeout", "1ms")
	late.CheckEnd(1, "shop.Cart is not served")
	w.Serve("cart-1-a", []string{"shop.Cart"})
	w.Write()
	waits.CheckEnd(0, "")

	// This client requests shop.Cart and does not acknowledge its endpoints.
	silence := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: "prod/silent"}, Reply: func(r client.Response) client.Reply {
		return client.Reply{Silent: r.Type == xds.Endpoint}
	}})
	silence.MustSubscribe(xds.Cluster)
	silence.MustSubscribe(xds.Endpoint, "prod/shop.Cart")
	s.StartWait(t, "--service", "shop.Cart", "--timeout", "300ms").CheckEnd(1, "prod/silent has not acknowledged eds prod/shop.Cart")
	s.StartWait(t, "--service", "test/shop.Cart", "--timeout", "300ms").CheckEnd(1, "is not served")
	waits = s.StartWait(t, "--service", "shop.Cart")
	silence.Stop()
	waits.CheckEnd(0, "")

	// The wait fails immediately if a client rejects the requested resource.
	connect("prod/refuses", true, func(r client.Response) client.Reply {
		return client.Reply{Nack: map[bool]string{true: "not to my taste"}[r.Type == xds.Endpoint]}
	}, "prod/shop.Cart")
	s.StartWait(t, "--service", "shop.Cart", "--timeout", "30s").CheckEnd(1, "prod/refuses rejected eds prod/shop.Cart: not to my taste")
}

func TestWaitFailsWithAnUnreadyAgentOrAStaleSource(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	h := testbed.NewReflection()
	h.Hold()
	w.Serve("web-1-a", []string{"shop.Web"}, h.ServerOption())
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitLive()
	h.WaitAsked(t)
	s.StartWait(t, "--service", "shop.Web", "--timeout", "300ms").CheckEnd(1, "the agent is not ready")
	waits := s.StartWait(t, "--service", "shop.Web")
	h.Release()
	waits.CheckEnd(0, "")
	a.WaitReady()
	w.WriteText("kind: [")
	rig.Eventually(t, testbed.Timeout, func() error {
		if a.Status().Source.Error == "" {
			return errors.New("the status has no source error")
		}
		return nil
	})
	s.StartWait(t, "--service", "shop.Web", "--timeout", "30s").CheckEnd(1, "the source is stale")
	w.Write()
	rig.Eventually(t, testbed.Timeout, func() error {
		if a.Status().Source.Error != "" {
			return errors.New("the status still has a source error")
		}
		return nil
	})
	s.StartWait(t, "--service", "shop.Web").CheckEnd(0, "")
	for _, args := range [][]string{{}, {"--service", ""}, {"--service", "/x"}, {"--service", "a/b/c"}, {"--service", "shop.Web", "--timeout", "0s"}} {
		testbed.CheckRefused(t, 2, "--", nil, append([]string{"wait"}, args...)...)
	}
}
