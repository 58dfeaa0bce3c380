//go:build integration

package intake_test

import (
	"fmt"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/fingerpost/fingerpost/internal/budget/intake"
	"github.com/fingerpost/fingerpost/xds"
)

// Each sidecar has its own set of resources, all of which have changed.
func TestFullNodeOfOneNamespaceReconnectsAtOnce(t *testing.T) {
	const sidecars, resources = 110, 3000
	s := newServer(t, intake.NewBudget(nil))
	all := names(resources+sidecars, "at/cart.shop.svc.cluster.local:50051/shop.cart.v1.Cart")
	s.publish(xds.Endpoint, "2", 250, all...)
	var clients errgroup.Group
	for i := range sidecars {
		pod := fmt.Sprint("shop/web-", i)
		socket := s.socket(pod)
		clients.Go(func() error {
			r := subscribe("", xds.Endpoint, all[i:i+resources]...)
			r.InitialResourceVersions = map[string]string{}
			for _, name := range r.GetResourceNamesSubscribe() {
				r.InitialResourceVersions[name] = "0123456789a"
			}
			stream, err := s.open(socket, pod, r)
			if err != nil {
				return err
			}
			return acknowledge(stream, resources)
		})
	}
	if err := clients.Wait(); err != nil {
		t.Error(err)
	}
}
