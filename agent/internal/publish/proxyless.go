package publish

import (
	"time"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// clusterLoadTime is how long proxyless clients get to load a new cluster before a route sends calls to it. Loading
// takes two round trips to the agent.
const clusterLoadTime = 500 * time.Millisecond

// newDialer returns the handler for the listeners and clusters that a client subscribes to by name.
func (p *Publisher) newDialer(client resources.Client) ads.SubscriptionHandler {
	r := &proxylessRequests{publisher: p, namespace: client.Namespace, names: map[xds.ID]struct{}{}}
	if client.Proxyless {
		return stagedRequests{r}
	}
	return r
}

// stagedRequests stages the routes of a gRPC client's listeners; see [resources.Compiler.StageProxylessRoutes].
type stagedRequests struct{ *proxylessRequests }

// Ask implements [ads.SubscriptionHandler].
func (r stagedRequests) Ask(t xds.Type, names []string) {
	r.proxylessRequests.Ask(t, names)
	if p := r.publisher; t == xds.Listener {
		p.compiler.StageProxylessRoutes(r.namespace, names, func(step func() xds.Update) {
			time.AfterFunc(clusterLoadTime, func() { p.update(step) })
		})
	}
}
