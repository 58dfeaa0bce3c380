package tlsstatus

import (
	"fmt"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// rejections describes the inbound listeners that sidecars have rejected, by the pod's NAMESPACE/NAME.
func rejections(clients []ads.Client) map[string][]string {
	problems := map[string][]string{}
	for _, c := range clients {
		effect := "mTLS connections to the pod may fail"
		if routes, waits := c.Types[xds.Route.String()]; waits && routes.Sent == "" && routes.Acked == "" {
			effect = "the pod stays unready"
		}
		for _, w := range c.Types[xds.Listener.String()].Withheld {
			if slices.Contains(resources.InboundListeners(), w.Name) {
				problems[c.Pod] = append(problems[c.Pod], fmt.Sprintf(
					"its sidecar rejected the listener %s, so %s: %.300q; fix the cause and restart the pod",
					w.Name, effect, strings.TrimSpace(w.Error)))
			}
		}
	}
	return problems
}
