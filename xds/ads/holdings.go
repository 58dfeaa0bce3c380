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

// HoldingState is the delivery state of a resource for one client.
type HoldingState string

// Values of [HoldingState].
const (
	Unasked  HoldingState = "unasked"  // the client is not subscribed
	Missing  HoldingState = "missing"  // the resource does not exist in the client's scopes
	Waiting  HoldingState = "waiting"  // not sent yet
	Sent     HoldingState = "sent"     // sent but not acknowledged
	Acked    HoldingState = "acked"    // the current version is acknowledged
	Rejected HoldingState = "rejected" // withheld: the client rejected this version
	Suspect  HoldingState = "suspect"  // withheld: part of a rejected response, but not named in the error
)

// Holding is the state of one resource on one stream.
type Holding struct {
	Connected time.Time    `json:"connected"` // when the stream was opened
	State     HoldingState `json:"state"`
	// Since is when the resource was sent, acknowledged or rejected. If the ACK happened on an earlier stream or has
	// dropped out of the history, Exact is false and Since is an upper bound. For a resource that waits for the client to
	// answer another response, it is when that response was sent.
	Since time.Time `json:"since,omitzero"`
	Exact bool      `json:"exact"`
	// Earlier is set if the client still uses an earlier version.
	Earlier bool `json:"earlier"`
	// Error is the client's error message, if it rejected the resource.
	Error string `json:"error,omitempty"`
}

// Holdings returns the state of a resource for the client with the given node id. There is one Holding for each of its
// streams that has requested the type, oldest first.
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

// holdingLocked returns the state of a resource and the entry visible to the client, which may be nil. Both locks must
// be held.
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
		if ts.inFlight {
			h.Since = ts.sentAt
		}
	default:
		h.State, h.Earlier = Acked, false
		if h.Since, h.Exact = ts.acked.since(id); h.Since.IsZero() {
			h.Since = st.connected
		}
	}
	return h, e
}

// Inventory is the state of all resources that one stream subscribes to.
type Inventory struct {
	Node      *corev3.Node // the retained node fields; must not be modified
	Connected time.Time
	Items     []Item // sorted by type, then name
}

// Item is one resource of an [Inventory].
type Item struct {
	Type xds.Type
	Name string
	Holding
	// Version is the current version, or empty if the resource does not exist.
	Version string
	// Accepted is the version that the client last accepted, or empty if there is none or it is no longer known.
	Accepted string
}

// Inventories returns an Inventory for each stream whose node matches want, ordered by node id and connection time. It
// returns false if the total number of items exceeds maxItems. The result is not a consistent snapshot, because the
// locks are released between batches of items.
func (s *Server) Inventories(want func(*corev3.Node) bool, maxItems int) ([]Inventory, bool) {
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
		for t := range xds.Types() {
			names := st.resourceNames(t)
			if maxItems -= len(names); maxItems < 0 {
				return nil, false
			}
			for batch := range slices.Chunk(names, namesPerLock) {
				inv.Items = st.appendItems(inv.Items, t, batch)
			}
		}
		all = append(all, inv)
	}
	slices.SortFunc(all, func(a, b Inventory) int {
		return cmp.Or(cmp.Compare(a.Node.GetId(), b.Node.GetId()), a.Connected.Compare(b.Connected))
	})
	return all, true
}

// resourceNames returns the sorted names that the client subscribes to or holds.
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
			continue // unsubscribed in the meantime
		}
		i := Item{Type: t, Name: name, Holding: h, Accepted: ts.unconfirmed[name]}
		if e != nil {
			i.Version = e.Resource.Version
			id, _ := st.server.table.ID(name)
			if h.State == Acked && !ts.isKept(id) {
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
