package resources

import (
	"github.com/fingerpost/fingerpost/xds"
)

// ClusterMode specifies how a sidecar obtains its clusters. Each mode has its own route table.
type ClusterMode uint8

// Cluster modes. They differ in how the default route computes a call's cluster.
const (
	// AllClusters is for clients that preload all clusters. It is the zero value.
	AllClusters ClusterMode = iota
	// AllClustersV1 is AllClusters for bootstrap version 1.
	AllClustersV1
	// OnDemand is for clients that request each cluster on first use.
	OnDemand
	// OnDemandLimited is for on-demand clients that have requested too many nonexistent clusters. Envoy requests no
	// more clusters in this mode.
	OnDemandLimited
	// NoTables is for proxyless clients, whose routes are part of their listeners. [Client.ClusterMode] never returns it.
	NoTables
)

// OnDemand reports whether clients in this mode fetch clusters on demand.
func (m ClusterMode) OnDemand() bool { return m == OnDemand || m == OnDemandLimited }

// scope returns the scope of a namespace's route table.
func (m ClusterMode) scope(namespace string) xds.Scope {
	if m == AllClustersV1 {
		return xds.NamespaceScope(namespace)
	}
	return xds.TableScope(namespace, m.String())
}

// scopes returns the scopes of a namespace's route tables: the table for earlier bootstrap versions, followed by the
// version 3 table if it differs.
func (m ClusterMode) scopes(namespace string) []xds.Scope {
	switch m {
	case NoTables:
		return nil
	case AllClustersV1:
		return []xds.Scope{m.scope(namespace)}
	}
	return []xds.Scope{m.scope(namespace), xds.TableScope(namespace, m.String()+"/3")}
}

// String returns the mode's name as used in the route table's Lua code.
func (m ClusterMode) String() string {
	return [...]string{
		AllClusters: "all", AllClustersV1: "shape 1", OnDemand: "on-demand", OnDemandLimited: "asking", NoTables: "none",
	}[m]
}
