package ads

import (
	"cmp"
	"maps"
	"slices"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads/internal/table"
)

// HoldingState is the state of a resource at a client.
type HoldingState string

// The states.
const (
	Unasked  HoldingState = "unasked"  // the client has not subscribed to it
	Missing  HoldingState = "missing"  // the client sees no such resource
	Waiting  HoldingState = "waiting"  // to be sent
	Sent     HoldingState = "sent"     // sent, and not acknowledged
	Acked    HoldingState = "acked"    // acknowledged in the present version
	Rejected HoldingState = "rejected" // withheld: the client rejected this version
	Suspect  HoldingState = "suspect"  // withheld: it was in a rejected response, whose error did not name it
)

// Holding is what the client of one stream has of one resource.
type Holding struct {
	Connected time.Time    `json:"connected"` // of the stream
	State     HoldingState `json:"state"`
	// Since is when the resource was sent, acknowledged or rejected. Exact is false if
	// the client acknowledged the resource on an earlier stream, or if too many
	// acknowledgements followed. Since is then a time by which it had.
	Since time.Time `json:"since,omitzero"`
	Exact bool      `json:"exact"`
	// Earlier is set if the client still uses an earlier version.
	Earlier bool `json:"earlier"`
	// Error is the client's text, if it rejected the resource.
	Error string `json:"error,omitempty"`
}

// Holdings returns what the client of a node id has of a resource: one Holding for each of its
// streams that has requested the type, the latest last.
func (s *Server) Holdings(client string, t xds.Type, name string) []Holding {
	s.mu.RLock()
	defer s.mu.RUnlock()
	var all []Holding
	for st := range s.streams {
		st.mu.Lock()
		if st.node.GetId() == client && st.types[t].requested {
			h, _ := st.holdingLocked(t, name)
			all = append(all, h)
		}
		st.mu.Unlock()
	}
	slices.SortFunc(all, func(a, b Holding) int { return cmp.Compare(a.Connected.UnixNano(), b.Connected.UnixNano()) })
	return all
}

// holdingLocked returns what the client has of a resource, and the entry that it sees, nil if
// there is none. Both locks must be held.
func (st *stream) holdingLocked(t xds.Type, name string) (Holding, *table.Entry) {
	tb, ts := &st.server.table, &st.types[t]
	h := Holding{Connected: st.connected}
	if !ts.wildcard && !st.subscribesTo(ts, name) {
		h.State = Unasked
		return h, nil
	}
	id, known := tb.ID(name)
	_, unconfirmed := ts.unconfirmed[name]
	h.Earlier = unconfirmed || known && ts.acked.ids.Has(id)
	var e *table.Entry
	if known {
		e = tb.Resolve(t, id, &st.scopes, ts.subscribed.Has(id))
	}
	if e == nil {
		h.State = Missing
		return h, nil
	}
	switch {
	case ts.withheld.Has(id):
		h.State = Suspect
		if r, ok := ts.quarantine.rejections[id]; ok {
			h.State, h.Since, h.Error = Rejected, r.at, r.text
		} else if ts.nack != nil {
			h.Since, h.Error = ts.nack.At, ts.nack.Error
		}
	case ts.inFlight && ts.carried.Has(id):
		h.State, h.Since, h.Exact = Sent, ts.sentAt, true
	case ts.toSend.Has(id) || !h.Earlier || unconfirmed && st.scopes.IsFallback(e) || !st.server.ready || !ts.waitingSince.IsZero():
		h.State = Waiting
	default:
		h.State, h.Earlier = Acked, false
		if h.Since, h.Exact = ts.acked.since(id); h.Since.IsZero() {
			h.Since = st.connected
		}
	}
	return h, e
}

// Inventory is what the client of one stream has of all resources that it subscribes to.
type Inventory struct {
	Node      *corev3.Node // the fields that the server keeps; not to be changed
	Connected time.Time
	Items     []Item // by type, then name
}

// Item is one resource of an [Inventory].
type Item struct {
	Type xds.Type
	Name string
	Holding
	// Version is the version that the client is to have; empty: there is no such resource.
	Version string
	// Accepted is the version that the client accepted last; empty: none, or it is not
	// known any more.
	Accepted string
}

// Inventories lists what clients have: one Inventory for each stream whose node is accepted by
// the function want, ordered by node id and time of connection. It returns false if they have
// more than most items. The resources may change while Inventories runs: it holds the locks
// for a part of one stream's items at a time.
func (s *Server) Inventories(want func(*corev3.Node) bool, most int) ([]Inventory, bool) {
	s.mu.RLock()
	streams := slices.Collect(maps.Keys(s.streams))
	s.mu.RUnlock()
	var all []Inventory
	for _, st := range streams {
		st.mu.Lock()
		inv := Inventory{Node: st.node, Connected: st.connected}
		st.mu.Unlock()
		if inv.Node == nil || !want(inv.Node) {
			continue
		}
		for t := range xds.Type(xds.TypeCount) {
			names := st.resourceNames(t)
			if most -= len(names); most < 0 {
				return nil, false
			}
			for some := range slices.Chunk(names, namesPerLock) {
				inv.Items = st.appendItems(inv.Items, t, some)
			}
		}
		all = append(all, inv)
	}
	slices.SortFunc(all, func(a, b Inventory) int {
		return cmp.Or(cmp.Compare(a.Node.GetId(), b.Node.GetId()), a.Connected.Compare(b.Connected))
	})
	return all, true
}

// resourceNames returns the names that the client subscribes to or has, in order.
func (st *stream) resourceNames(t xds.Type) []string {
	st.server.mu.RLock()
	defer st.server.mu.RUnlock()
	st.mu.Lock()
	defer st.mu.Unlock()
	ts := &st.types[t]
	if !ts.requested {
		return nil
	}
	var ids table.IDSet
	ids.Unite(ts.subscribed)
	ids.Unite(ts.held)
	st.eachSubscribed(t, func(id uint32, _ *table.Entry) { ids.Set(id) })
	names := slices.AppendSeq(slices.Collect(maps.Keys(ts.missing)), maps.Keys(ts.unconfirmed))
	for id := range ids.All() {
		names = append(names, st.server.table.Name(id))
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (st *stream) appendItems(items []Item, t xds.Type, names []string) []Item {
	st.server.mu.RLock()
	defer st.server.mu.RUnlock()
	st.mu.Lock()
	defer st.mu.Unlock()
	ts := &st.types[t]
	for _, name := range names {
		h, e := st.holdingLocked(t, name)
		if h.State == Unasked {
			continue // the client has unsubscribed meanwhile
		}
		i := Item{Type: t, Name: name, Holding: h, Accepted: ts.unconfirmed[name]}
		if e != nil {
			i.Version = e.Resource.Version
			id, _ := st.server.table.ID(name)
			if h.State == Acked {
				i.Accepted = i.Version
			} else if p := ts.previous[id]; p != nil {
				i.Accepted = p.Resource.Version
			} else if v := ts.acceptedVersions[id]; v != "" {
				i.Accepted = v
			}
		}
		items = append(items, i)
	}
	return items
}
