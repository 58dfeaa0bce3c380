package ads

import (
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads/internal/containment"
	"github.com/fingerpost/fingerpost/xds/ads/internal/table"
)

// routeSearch looks for the rules that made a client reject one version of a route table. Later versions wait until it
// has ended, so that frequent changes cannot keep the client from getting any.
type routeSearch struct {
	*containment.Search
	id       uint32
	resource *xds.Resource
}

// startSearches handles the NACK of route tables, unless none of them has rules. Both locks must be held.
func (st *stream) startSearches(text string) (started bool) {
	ts := &st.types[xds.Route]
	var searches []*routeSearch
	for id := range ts.carried.All() {
		if e := st.server.table.Resolve(xds.Route, id, &st.scopes, true); e != nil && ts.held.Has(id) {
			searches = append(searches, &routeSearch{containment.NewSearch(e.Resource.Body.GetValue()), id, e.Resource})
		}
	}
	if !slices.ContainsFunc(searches, func(s *routeSearch) bool { return !s.IsDone() }) {
		return false
	}
	for _, s := range searches {
		ts.rejected.Set(s.id)
	}
	ts.searches = append(ts.searches, searches...)
	ts.nack = &Nack{Version: ts.sentVersion, Error: text, At: time.Now()}
	return true
}

// searchedIDs returns the resources that only their search may send.
func (ts *typeState) searchedIDs() (ids table.IDSet) {
	for _, s := range ts.searches {
		ids.Set(s.id)
	}
	return ids
}

// endSearch removes the search for a resource, if it has one.
func (ts *typeState) endSearch(id uint32) {
	ts.searches = slices.DeleteFunc(ts.searches, func(s *routeSearch) bool { return s.id == id })
}

// nextSearchResponse returns the next trial or the result of the oldest search. Both locks must be held.
func (st *stream) nextSearchResponse() (table.Response, bool) {
	ts := &st.types[xds.Route]
	if len(ts.searches) == 0 || ts.isBusy() {
		return table.Response{}, false
	}
	s := ts.searches[0]
	ts.searchInFlight = s
	ts.carried.Reset()
	if s.IsDone() {
		ts.carried.Set(s.id)
	}
	version := s.resource.Version
	if !s.IsOriginal() {
		version += "-partial" // so that the next agent sends the table again, and learns what is missing
	}
	r := table.Response{Type: xds.Route, Version: ts.sentVersion, Nonce: st.startResponse(ts, ts.sentVersion)}
	r.SetPieces(s.resource.Name, version, s.Table(), st.delta)
	return r, true
}

// reportPartialTable keeps the rejection of a table visible after the client has accepted the result of a search, which
// may be nil. It is called and returns like [stream.handleReply].
func (st *stream) reportPartialTable(s *routeSearch) func() {
	ts := &st.types[xds.Route]
	if s == nil || s.IsOriginal() || !ts.held.Has(s.id) {
		return nil
	}
	ts.rejected.Set(s.id)
	ts.nack = &Nack{Version: ts.sentVersion, Error: format.Truncate(s.Faults(), maxErrorText), At: time.Now()}
	r := Refusal{Node: st.node, Type: xds.Route, Nack: *ts.nack, Accepted: ts.ackedVersion}
	return func() { st.server.reportRejection(r, 0) }
}
