package ads

import (
	"encoding/json"
	"strings"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/internal/dataplane/grpclibrary"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads/internal/table"
)

// What grpc-js may be sent depends on what it holds, which a new agent does not know. A client repeats its last version when
// it reconnects, so the version carries a memo:
//
//	HASH~{"CLUSTER": {"ring": true}}                                   for clusters
//	HASH~{"CLUSTER": {"subZone": "…", "address": "…", "port": 50051}}  for CLAs
//
// A false memo affects only the client that has sent it.
const (
	memoSeparator = "~"
	// maxMemo limits a memo, in bytes. That is enough for several hundred clusters.
	maxMemo = 64 << 10
)

// memo has a note by resource name.
type memo = map[string]note

// note says that a cluster has a hash ring, or names one endpoint in the first priority of a CLA.
type note struct {
	IsRing  bool   `json:"ring,omitzero"`
	Region  string `json:"region,omitzero"`
	Zone    string `json:"zone,omitzero"`
	SubZone string `json:"subZone,omitzero"`
	Address string `json:"address,omitzero"`
	Port    uint16 `json:"port,omitzero"`
}

// memoBytes returns the memory of a memo.
func memoBytes(m memo) (total int) {
	const entryBytes = 128
	for name, n := range m {
		total += entryBytes + len(name) + len(n.Region) + len(n.Zone) + len(n.SubZone) + len(n.Address)
	}
	return total
}

func (st *stream) needsMemo(t xds.Type) bool {
	library := grpclibrary.Of(st.node)
	return (t == xds.Cluster && library.NeedsSingleChanges) || (t == xds.Endpoint && library.NeedsOverlap)
}

// takeMemo stores the memo of a reconnecting client's version, and returns the version without it. st.mu must be held.
func (st *stream) takeMemo(t xds.Type, version string) string {
	version, text, _ := strings.Cut(version, memoSeparator)
	var m memo
	if st.needsMemo(t) && len(text) <= maxMemo && json.Unmarshal([]byte(text), &m) == nil {
		st.types[t].memo = m
	}
	return version
}

// withMemo appends the memo to the version of a response, after it has noted the response's entries. Both locks must be
// held.
func (st *stream) withMemo(t xds.Type, version string, entries []*table.Entry) string {
	if !st.needsMemo(t) {
		return version
	}
	ts := &st.types[t]
	for _, e := range entries {
		delete(ts.memo, e.Resource.Name)
		if n := noteOf(e); n != (note{}) {
			put(&ts.memo, e.Resource.Name, n)
		}
	}
	for name := range ts.memo {
		if !st.subscribesTo(ts, name) {
			delete(ts.memo, name)
		}
	}
	text, err := json.Marshal(ts.memo)
	if err != nil || len(ts.memo) == 0 || len(text) > maxMemo {
		return version
	}
	return version + memoSeparator + string(text)
}

// noteOf returns the note about a cluster or CLA, which is zero if it needs none.
func noteOf(e *table.Entry) note {
	if e.Resource.Type == xds.Cluster {
		var c clusterv3.Cluster
		isRing := e.Resource.Body.UnmarshalTo(&c) == nil && c.GetLbPolicy() == clusterv3.Cluster_RING_HASH
		return note{IsRing: isRing}
	}
	for _, group := range groupsOf(e) {
		if group.GetPriority() > 0 || len(group.GetLbEndpoints()) == 0 {
			continue
		}
		socket := group.GetLbEndpoints()[0].GetEndpoint().GetAddress().GetSocketAddress()
		return note{
			Region:  group.GetLocality().GetRegion(),
			Zone:    group.GetLocality().GetZone(),
			SubZone: group.GetLocality().GetSubZone(),
			Address: socket.GetAddress(),
			Port:    uint16(socket.GetPortValue()),
		}
	}
	return note{}
}

// group returns the locality that a note about a CLA names, or nil if the note is zero.
func (n note) group() *endpointv3.LocalityLbEndpoints {
	if n.Address == "" {
		return nil
	}
	socket := &corev3.SocketAddress{Address: n.Address, PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: uint32(n.Port)}}
	endpoint := &endpointv3.Endpoint{Address: &corev3.Address{Address: &corev3.Address_SocketAddress{SocketAddress: socket}}}
	return &endpointv3.LocalityLbEndpoints{
		Locality:            &corev3.Locality{Region: n.Region, Zone: n.Zone, SubZone: n.SubZone},
		LoadBalancingWeight: wrapperspb.UInt32(1),
		LbEndpoints:         []*endpointv3.LbEndpoint{{HostIdentifier: &endpointv3.LbEndpoint_Endpoint{Endpoint: endpoint}}},
	}
}

// keepInheritedRings returns the clusters that have lost their ring since the client's previous stream, and gives them a
// previous version with a ring. They must keep it for one response, because other clusters in that response may have changed
// too. Both locks must be held.
func (st *stream) keepInheritedRings() (kept table.IDSet) {
	ts := &st.types[xds.Cluster]
	for id := range ts.toSend.Except(ts.held) {
		e := st.server.table.Resolve(xds.Cluster, id, &st.scopes, true)
		if e == nil || !ts.memo[e.Resource.Name].IsRing {
			continue
		}
		var c clusterv3.Cluster
		if e.Resource.Body.UnmarshalTo(&c) != nil || c.GetLbPolicy() == clusterv3.Cluster_RING_HASH {
			continue
		}
		c.LbPolicy = clusterv3.Cluster_RING_HASH
		c.LoadBalancingPolicy = nil
		if r, err := xds.NewResource(e.Resource.ID, &c); err == nil {
			put(&ts.previous, id, table.NewEntry(e.Scope, r))
			kept.Set(id)
		}
	}
	return kept
}
