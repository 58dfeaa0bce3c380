//go:build linux

package admin

import (
	"errors"
	"net/http"
	"slices"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// viewServices returns the gRPC services of the namespace in the parameter "only", or of all namespaces.
func (a *API) viewServices(r *http.Request) ([]ServiceRow, error) {
	namespace := r.FormValue("only")
	rows := []ServiceRow{}
	for _, s := range a.Explainer.Services() {
		if namespace == "" || s.Namespace == namespace {
			rows = append(rows, ServiceRow{s, ownerNames(s.Owners, a.Directory), ownerNames(s.Claimants, a.Directory)})
		}
	}
	return rows, nil
}

// ownerNames returns the names of owners. An owner that no longer exists keeps its key.
func ownerNames(keys []string, dir *nodecache.Directory) []string {
	names := make([]string, len(keys))
	for i, text := range keys {
		names[i] = text
		if key, err := nodecache.ParseOwnerKey(text); err == nil {
			if o := dir.Owner(key); o != nil {
				names[i] = o.Name
			}
		}
	}
	return names
}

func (a *API) viewPeers(*http.Request) ([]PeerView, error) {
	views := []PeerView{}
	if x := a.Peering.Exchange(); x != nil {
		for _, s := range x.Status() {
			views = append(views, PeerView{
				Node: s.Node, Zone: s.Zone, Address: s.Address.String(), State: string(s.State), Until: utc(s.Until),
				Serving: s.Serving, LastContact: utc(s.Last), LastError: s.Reason, Records: s.Records,
			})
		}
	}
	return views, nil
}

// viewNamespaces serves [adminapi.Namespaces].
func (a *API) viewNamespaces(*http.Request) ([]string, error) {
	if !a.Stages.KnowsPodsAndNamespaces() {
		return nil, errors.New("cache not synced")
	}
	names := append([]string{}, a.Store.Namespaces()...)
	for _, c := range a.Server.Clients() { // a client need not be a pod
		if namespace, _, err := resources.ParseNodeID(c.ID); err == nil {
			names = append(names, namespace)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// viewTLS serves [adminapi.TLS].
func (a *API) viewTLS(r *http.Request) ([]mtls.PodStatus, error) {
	if r.FormValue(mtls.CheckParam) != "true" {
		return a.TLS.Pods(r.Context()), nil
	}
	if !a.Stages.KnowsPodsAndNamespaces() || !a.Stages.IsFresh() {
		return nil, errors.New("the agent has no current list of pods and namespaces; see fingerpost status")
	}
	return append(a.TLS.Pods(r.Context()), a.TLS.Predecessors(r.Context())...), nil
}

func (a *API) viewNodes(r *http.Request) (any, error) {
	if r.FormValue("answering") == "false" {
		return a.Nodes.Remarkable(), nil
	}
	return a.Nodes.All(), nil
}
