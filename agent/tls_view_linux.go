package agent

import (
	"errors"
	"net/http"

	"github.com/fingerpost/fingerpost/internal/mtls"
)

// viewTLS serves [adminapi.TLS].
func (a *Agent) viewTLS(r *http.Request) ([]mtls.PodStatus, error) {
	status := a.tlsStatus()
	if r.FormValue(mtls.CheckParam) != "true" {
		return status.Pods(r.Context()), nil
	}
	if !a.stages.KnowsPodsAndNamespaces() || !a.stages.IsFresh() {
		return nil, errors.New("the agent has no current list of pods and namespaces; see fingerpost status")
	}
	return append(status.Pods(r.Context()), status.Predecessors(r.Context())...), nil
}
