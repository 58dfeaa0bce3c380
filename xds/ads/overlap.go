package ads

import (
	"slices"

	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/fingerpost/fingerpost/internal/dataplane/grpclibrary"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads/internal/table"
)

// withOverlap returns the CLA to send in place of e, and records it. If the client needs overlapping localities, and e
// replaces all localities of the first priority, the result keeps one of them. The caller must then send e afterward.
// st.mu must be held.
func (st *stream) withOverlap(t xds.Type, id uint32, e *table.Entry) *table.Entry {
	if t != xds.Endpoint || !grpclibrary.Of(st.node).NeedsOverlap {
		return e
	}
	ts := &st.types[t]
	before := []*endpointv3.LocalityLbEndpoints{ts.memo[e.Resource.Name].group()}
	if ts.lastSent[id] != nil {
		before = groupsOf(ts.lastSent[id])
	}
	if kept := localityToKeep(before, groupsOf(e)); kept != nil {
		extra := mustMarshal(&endpointv3.ClusterLoadAssignment{Endpoints: []*endpointv3.LocalityLbEndpoints{kept}})
		both := xds.Resource{ID: e.Resource.ID, Body: &anypb.Any{Value: slices.Concat(e.Resource.Body.GetValue(), extra)}}
		e = table.NewEntry(e.Scope, both.WithVersion(e.Resource.Version+"-with-"+kept.GetLocality().GetSubZone()))
	}
	if ts.lastSent == nil {
		ts.lastSent = map[uint32]*table.Entry{}
	}
	ts.lastSent[id] = e
	return e
}

// groupsOf returns the localities of a CLA.
func groupsOf(e *table.Entry) []*endpointv3.LocalityLbEndpoints {
	var assignment endpointv3.ClusterLoadAssignment
	if e.Resource.Body.UnmarshalTo(&assignment) != nil {
		return nil
	}
	return assignment.GetEndpoints()
}

// localityToKeep returns a locality of the previous CLA's first priority, if the next CLA has others but none of those.
func localityToKeep(before, after []*endpointv3.LocalityLbEndpoints) *endpointv3.LocalityLbEndpoints {
	used := map[string]bool{} // a client rejects a CLA that repeats a locality or an address
	for _, group := range after {
		for _, key := range keysOf(group) {
			used[key] = true
		}
	}
	var kept *endpointv3.LocalityLbEndpoints
	for _, group := range before {
		if group.GetPriority() > 0 || len(group.GetLbEndpoints()) == 0 {
			continue
		}
		if len(used) == 0 || slices.ContainsFunc(keysOf(group), func(key string) bool { return used[key] }) {
			return nil
		}
		kept = group
	}
	return kept
}

// keysOf returns a key for a group's locality, and one for each of its addresses.
func keysOf(group *endpointv3.LocalityLbEndpoints) []string {
	l := group.GetLocality()
	keys := []string{l.GetRegion() + "\x00" + l.GetZone() + "\x00" + l.GetSubZone()}
	for _, e := range group.GetLbEndpoints() {
		keys = append(keys, string(mustMarshal(e.GetEndpoint().GetAddress())))
	}
	return keys
}
