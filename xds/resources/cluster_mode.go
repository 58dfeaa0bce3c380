package resources

import (
	"github.com/fingerpost/fingerpost/xds"
)

// ClusterMode says how a sidecar gets its clusters. Each mode has its own route table.
type ClusterMode uint8

// The cluster modes. They differ in how the cluster of a call is computed that no route takes.
const (
	// AllClusters is for clients that have all clusters from the start. It is the zero value.
	AllClusters ClusterMode = iota
	// AllClustersV1 is AllClusters of bootstrap version 1.
	AllClustersV1
	// OnDemand is for clients that fetch clusters on demand: Envoy asks for each name that it does
	// not have.
	OnDemand
	// OnDemandLimited is for clients with clusters on demand that have asked for many names without
	// a cluster: Envoy asks for no further name.
	OnDemandLimited
)

// OnDemand reports whether clients of the mode fetch clusters on demand.
func (m ClusterMode) OnDemand() bool { return m == OnDemand || m == OnDemandLimited }

// scope is the scope of a namespace's route table.
func (m ClusterMode) scope(namespace string) xds.Scope {
	if m == AllClustersV1 {
		return xds.NamespaceScope(namespace)
	}
	return xds.TableScope(namespace, m.String())
}

// scopes are the scopes of a namespace's route tables: that of earlier bootstrap versions, and that
// of version 3 if it differs.
func (m ClusterMode) scopes(namespace string) []xds.Scope {
	if m == AllClustersV1 {
		return []xds.Scope{m.scope(namespace)}
	}
	return []xds.Scope{m.scope(namespace), xds.TableScope(namespace, m.String()+"/3")}
}

// String is the mode's name in the code of the route table.
func (m ClusterMode) String() string {
	return [...]string{AllClusters: "all", AllClustersV1: "shape 1", OnDemand: "on-demand", OnDemandLimited: "asking"}[m]
}
