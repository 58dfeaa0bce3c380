//go:build linux

package agent

import (
	"time"

	"github.com/fingerpost/fingerpost/xds/resources"
)

// startupWait is how long a call at the previous agent's placeholder waits for this agent to become ready.
const startupWait = 10 * time.Second

// clusterReadiness reports whether a cluster has endpoints. A starting agent does not know the redirect addresses yet,
// and must not take them for those of deleted Services.
func (a *Agent) clusterReadiness(namespace, cluster string) resources.Readiness {
	ready := a.stages.Ready()
	if resources.IsRedirected(cluster) && !ready.IsReached() {
		return resources.Readiness{Reason: "the agent on this node is starting", Wait: startupWait, Ready: ready}
	}
	return a.compiler.Readiness(a.directory, namespace, cluster)
}
