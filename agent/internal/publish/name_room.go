package publish

import (
	"cmp"
	"maps"
	"slices"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/budget/intake"
	"github.com/fingerpost/fingerpost/xds"
)

// A namespace gets new names up to [budget.Requested]. The headroom above it is for the names that it already has: they
// return with a reconnecting client, and grow with their Services.

// knownNamesLimit is how many requested bytes a namespace keeps when it has to give up names.
func (p *Publisher) knownNamesLimit() int { return p.requestedLimit + p.requestedLimit/16 }

// maxRequestedBytes is the size at which a namespace has to give up names.
func (p *Publisher) maxRequestedBytes() int { return p.requestedLimit + p.requestedLimit/12 }

// requestedRoomLocked returns a namespace's room within [budget.Requested].
func (p *Publisher) requestedRoomLocked(namespace string, level intake.Level) intake.Room {
	limit := p.requestedLimit
	if level == intake.KnownNames {
		limit = p.knownNamesLimit()
	}
	return intake.Room{Bytes: limit - p.compiler.RequestedBytes(namespace), Limit: budget.Requested, Size: p.requestedLimit}
}

// roomLocked returns a stream's room for names within all limits.
func (p *Publisher) roomLocked(use *namespaceUse, level intake.Level) intake.Room {
	room := p.requestedRoomLocked(use.namespace, level)
	account := use.holding.Room(level)
	// The names also bring messages and metrics, which can fill the account just before the names reach their own limit.
	if room.Bytes < p.requestedLimit/8 {
		account.Limit, account.Size = room.Limit, room.Size
	}
	return room.Min(account)
}

// makeRoomLocked is like roomLocked, but if there is no room, it first releases the names that matter less.
func (p *Publisher) makeRoomLocked(use *namespaceUse, level intake.Level) intake.Room {
	room := func() intake.Room { return p.roomLocked(use, level) }
	if r := room(); r.Bytes > 0 || p.swept[use.requester()] {
		return r
	}
	p.sweepLocked(use.requester(), room)
	r := room()
	if r.Bytes <= 0 {
		p.swept[use.requester()] = true
	}
	return r
}

// sweepLocked releases names of a namespace until there is room: the dead ones, and then those that only unauthenticated
// clients have. An unauthenticated requester takes nothing from authenticated clients.
func (p *Publisher) sweepLocked(r requester, room func() intake.Room) {
	authenticated, others := p.setsOfLocked(r.namespace)
	if !r.isAuthenticated {
		authenticated = nil
	}
	if p.wasFresh.Load() { // otherwise their destinations may exist
		expired, idle := p.compiler.DeadClusters(r.namespace)
		for _, dead := range [][]string{expired, idle} {
			if len(dead) == 0 || room().Bytes > 0 {
				continue
			}
			ids := clusterIDs(dead)
			for _, s := range slices.Concat(authenticated, others) {
				s.buryLocked(s.heldAmongLocked(ids))
			}
			p.refundLocked()
		}
	}
	if left := room(); left.Bytes <= 0 && left.Limit == budget.Requested && r.isAuthenticated {
		const batchRatio = 64 // the next names need no sweep
		p.shedLocked(others, authenticated, p.requestedLimit/batchRatio-left.Bytes, left)
	}
}

// setsOfLocked returns the name sets of a namespace's streams that have names.
func (p *Publisher) setsOfLocked(namespace string) (authenticated, others []*nameSet) {
	for use := range p.uses {
		switch {
		case use.namespace != namespace || use.names == 0:
		case use.isAuthenticated:
			authenticated = append(authenticated, use.sets...)
		default:
			others = append(others, use.sets...)
		}
	}
	return authenticated, others
}

// limitGrowthLocked refuses names if a namespace's resources have grown beyond the headroom, and updates the others.
func (p *Publisher) limitGrowthLocked(namespace string) {
	room := func() intake.Room { return p.requestedRoomLocked(namespace, intake.KnownNames) }
	if p.compiler.RequestedBytes(namespace) > p.maxRequestedBytes() {
		p.sweepLocked(requester{namespace, true}, room)
		left := room()
		p.shedLocked(slices.Concat(p.setsOfLocked(namespace)), nil, -left.Bytes, left)
	}
	u, overgrown := p.compiler.CatchUpRequested(p.o.Directory, namespace, p.knownNamesLimit())
	if !u.Empty() {
		p.publishLocked(u)
	}
	if len(overgrown) > 0 {
		p.refuseHeldLocked(slices.Concat(p.setsOfLocked(namespace)), overgrown, room())
	}
}

// shedLocked refuses the largest names of some sets of one namespace, until they add up to the given bytes. It skips the
// names that the spared sets hold too.
func (p *Publisher) shedLocked(sets, spared []*nameSet, bytes int, room intake.Room) {
	if bytes <= 0 || len(sets) == 0 {
		return
	}
	sizes := map[xds.ID]int{}
	for _, s := range sets {
		for _, id := range s.holder.heldLocked() {
			if sizes[id] == 0 {
				sizes[id] = p.compiler.RequestedSize(s.use.namespace, id)
			}
		}
	}
	for _, s := range spared {
		for _, id := range s.holder.heldLocked() {
			delete(sizes, id)
		}
	}
	largestFirst := func(a, b xds.ID) int { return cmp.Or(cmp.Compare(sizes[b], sizes[a]), cmp.Compare(b.Name, a.Name)) }
	for _, id := range slices.SortedFunc(maps.Keys(sizes), largestFirst) {
		if bytes > 0 {
			bytes -= sizes[id]
		} else {
			delete(sizes, id)
		}
	}
	p.refuseHeldLocked(sets, sizes, room)
}

// refuseHeldLocked refuses names in each set that holds them. sizes has the bytes that they need.
func (p *Publisher) refuseHeldLocked(sets []*nameSet, sizes map[xds.ID]int, room intake.Room) {
	for _, s := range sets {
		s.refuseLocked(slices.DeleteFunc(s.holder.heldLocked(), func(id xds.ID) bool { return sizes[id] == 0 }), sizes, room)
	}
}
