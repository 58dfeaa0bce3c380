package agent

import (
	"errors"
	"net/http"
	"slices"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/xds/resources"
)

func init() { handle(adminapi.Namespaces, (*Agent).viewNamespaces) }

// viewNamespaces serves [adminapi.Namespaces].
func (a *Agent) viewNamespaces(*http.Request) ([]string, error) {
	if !a.stages.KnowsPodsAndNamespaces() {
		return nil, errors.New("cache not synced")
	}
	names := append([]string{}, a.store.Namespaces()...)
	for _, c := range a.server.Clients() { // a client need not be a pod
		if namespace, _, err := resources.ParseNodeID(c.ID); err == nil {
			names = append(names, namespace)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}
