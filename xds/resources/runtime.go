package resources

import (
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/xds"
)

// RuntimeID returns the ID of the RTDS resource for a pod's sidecar.
func RuntimeID(namespace, pod string) xds.ID {
	return xds.ID{Type: xds.Runtime, Name: callstats.RuntimeResource(pod), Scope: xds.NamespaceScope(namespace)}
}
