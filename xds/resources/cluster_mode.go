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
	return xds.TableScope(namespace, m.String())
}

// String returns the mode's name as used in the route table's Lua code.
func (m ClusterMode) String() string {
	return [...]string{
		AllClusters: "all", OnDemand: "on-demand", OnDemandLimited: "asking", NoTables: "none",
	}[m]
}
