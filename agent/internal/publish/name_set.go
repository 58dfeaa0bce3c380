package publish

import (
	"maps"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/budget/intake"
	"github.com/fingerpost/fingerpost/xds"
)

// A client requests the same names again when it reconnects, so no limit for names ends a stream. It refuses names:
//
//	request ──room──▶ held ──no room for another name, and nothing serves this one──▶ dead
//	   │              ▲  │                                                              │
//	   │         room │  │ its resources grow beyond the headroom                       │ it is served or called,
//	   │              │  ▼                                                              │ which is a new request
//	   └──no room──▶ refused ◀──────────────────────────────────────────────────────────┘
//
// Only held names reach the compiler. A refused name has a placeholder that fails its calls with the limit. Refused and dead
// names take a small reserve, beyond which they first get no placeholder, and then are not remembered, until they are called.

const (
	// The bytes that a name is assumed to need, which determine how many are compiled before the room is measured again.
	largeNameBytes, usualNameBytes = 256 << 10, 32 << 10
	// deadNameBytes is about what a dead name needs while it is held.
	deadNameBytes = 2 << 10

	// reserveRatio is the size of [budget.Requested], divided by the size of the reserve.
	reserveRatio = 24
	// minRefusals is the number of a stream's refused names that get a placeholder even if the reserve is full.
	minRefusals = 16
	// The memory of a name that is not held, and of a placeholder, without the name and the resource.
	refusalBytes, explanationBytes = 128, 640
)

// nameHolder has one kind of a stream's names. IDs have no scope, and Publisher.mu must be held.
type nameHolder interface {
	heldLocked() []xds.ID
	holdsLocked(xds.ID) bool
	// takeLocked adds names and publishes their resources, and releaseLocked does the opposite.
	takeLocked([]xds.ID)
	releaseLocked([]xds.ID)
	// usersLocked returns the held names that do not work without the given ones.
	usersLocked([]xds.ID) []xds.ID
	// explainLocked adds a reference to the placeholder for a refused name. It returns nil if there can be none.
	explainLocked(id xds.ID, reason string) *explanation
}

// nameSet decides which names a [nameHolder] gets, and tracks the others. Publisher.mu guards it.
type nameSet struct {
	publisher *Publisher
	use       *namespaceUse
	holder    nameHolder

	absent     map[xds.ID]*absentName
	numRefused int            // of absent
	hasLost    bool           // some names did not fit in absent, so only their calls can bring them back
	cause      budget.Refusal // of the last refusal, or zero
	called     []xds.ID       // absent names without a placeholder that have had a call since the last retry
	roomSince  time.Time      // since when there has been room for refused names, or zero
}

// absentName is a refused or dead name.
type absentName struct {
	isDead      bool
	isRequested bool // the client has subscribed to the name itself
	needs       int  // bytes, or 0 if unknown
	measuredAt  time.Time
	explanation *explanation
}

// explanation is the placeholder of a refused name, which a namespace's streams share.
type explanation struct {
	resource    *xds.Resource
	reason      string
	streams     int
	isPublished bool
}

func (e *explanation) bytes() int { return explanationBytes + len(e.resource.Delta) }

// requester is the owner of a reserve. Anyone can claim a namespace, so unauthenticated clients have their own.
type requester struct {
	namespace       string
	isAuthenticated bool
}

func (use *namespaceUse) requester() requester { return requester{use.namespace, use.isAuthenticated} }

func (p *Publisher) addNameSetLocked(use *namespaceUse, holder nameHolder) *nameSet {
	s := &nameSet{publisher: p, use: use, holder: holder}
	use.sets = append(use.sets, s)
	return s
}

// closeLocked forgets the absent names when the stream ends.
func (s *nameSet) closeLocked() {
	s.use.sets = slices.DeleteFunc(slices.Clone(s.use.sets), func(other *nameSet) bool { return other == s })
	s.forgetLocked(slices.Collect(maps.Keys(s.absent)))
}

// admitLocked passes the new names that fit to take, and refuses the others. Names that are already refused wait for
// [Publisher.retryRefusedNames].
func (s *nameSet) admitLocked(ids []xds.ID, level intake.Level, nameBytes int, take func([]xds.ID)) {
	var shared, others []xds.ID
	for _, id := range ids {
		switch {
		case s.publisher.compiler.IsRequested(s.use.namespace, id):
			shared = append(shared, id)
		case s.absent[id] == nil || s.absent[id].isDead:
			others = append(others, id)
		}
	}
	s.takeOrRefuseLocked(shared, intake.KnownNames, nameBytes, take)
	s.takeOrRefuseLocked(others, level, nameBytes, take)
}

func (s *nameSet) takeOrRefuseLocked(ids []xds.ID, level intake.Level, nameBytes int, take func([]xds.ID)) {
	p, use := s.publisher, s.use
	for len(ids) > 0 {
		room := p.makeRoomLocked(use, level)
		if room.Bytes <= 0 {
			s.refuseLocked(ids, nil, room)
			return
		}
		n := min(len(ids), max(room.Bytes/nameBytes, 1))
		before := p.compiler.RequestedBytes(use.namespace)
		take(ids[:n])
		s.forgetLocked(ids[:n])
		after := p.compiler.RequestedBytes(use.namespace)
		excess := use.setPart(use.part + max(after-before, 0))
		if n == 1 && after-before > room.Bytes && (after > p.maxRequestedBytes() || excess > unchargedBytes) {
			use.part -= after - before // otherwise a name that works would have to make room for this one
			s.refuseLocked(ids[:1], map[xds.ID]int{ids[0]: after - before}, room)
		}
		ids = ids[n:]
	}
}

// refuseLocked refuses names for lack of room, and releases those that are held. sizes has their bytes, if known.
func (s *nameSet) refuseLocked(ids []xds.ID, sizes map[xds.ID]int, room intake.Room) {
	if len(ids) == 0 {
		return
	}
	p := s.publisher
	s.reportLocked(room)
	largest := 0
	for _, id := range ids {
		largest = max(largest, sizes[id])
	}
	firstUser := len(ids)
	ids = slices.Concat(ids, s.holder.usersLocked(ids))
	var u xds.Update
	for i, id := range ids {
		if n := s.absent[id]; n == nil || n.isDead {
			p.refusedNames.Inc()
		}
		n := s.addAbsentLocked(id, false)
		if n == nil {
			continue
		}
		needs := sizes[id]
		if i >= firstUser { // it would bring the others back
			needs = largest
		}
		if needs > 0 {
			n.needs = needs
			n.measuredAt = time.Now()
		}
		// A quarter of the reserve remains for names without a placeholder.
		if s.numRefused <= minRefusals || s.reserveLocked() > p.requestedLimit/reserveRatio/4 {
			s.explainLocked(id, n, &u)
		}
	}
	p.publishLocked(u)
	s.releaseHeldLocked(ids)
}

// reportLocked records the limit because of which names are refused.
func (s *nameSet) reportLocked(room intake.Room) {
	namespace := s.use.tenant() // unauthenticated clients share all limits but one
	if room.Limit == budget.Requested {
		namespace = s.use.namespace
	}
	s.cause = budget.ClientRefusal(room.Limit, room.Size, namespace)
	s.publisher.refused[s.cause] = time.Now()
}

// buryLocked releases dead names, and keeps watching them as far as the reserve allows.
func (s *nameSet) buryLocked(ids []xds.ID) {
	for _, id := range ids {
		s.addAbsentLocked(id, true)
	}
	s.releaseHeldLocked(ids)
}

// skipDeadLocked returns the names without the dead ones, unless all of them fit.
func (s *nameSet) skipDeadLocked(ids []xds.ID) (live []xds.ID) {
	p := s.publisher
	if p.roomLocked(s.use, intake.NewNames).Bytes > len(ids)*deadNameBytes {
		return ids
	}
	var dead []xds.ID
	for _, id := range ids {
		if s.absent[id] != nil || p.compiler.HasDestination(p.o.Directory, s.use.namespace, id.Name) {
			live = append(live, id)
		} else {
			dead = append(dead, id)
		}
	}
	s.buryLocked(dead)
	return live
}

func (s *nameSet) releaseHeldLocked(ids []xds.ID) {
	if held := s.heldAmongLocked(ids); len(held) > 0 {
		s.holder.releaseLocked(held)
	}
	s.use.setPart(s.use.part)
}

func (s *nameSet) heldAmongLocked(ids []xds.ID) []xds.ID {
	return slices.DeleteFunc(slices.Clone(ids), func(id xds.ID) bool { return !s.holder.holdsLocked(id) })
}

// reserveLocked returns the free bytes of the reserve.
func (s *nameSet) reserveLocked() int {
	p := s.publisher
	free := p.requestedLimit/reserveRatio - p.refusalBytes[s.use.requester()]
	return min(free, s.use.holding.Room(intake.KnownNames).Bytes)
}

// chargeLocked changes the used bytes of the reserve.
func (s *nameSet) chargeLocked(bytes int) {
	all, requester := s.publisher.refusalBytes, s.use.requester()
	s.use.refusalBytes += bytes
	all[requester] += bytes
	if all[requester] == 0 {
		delete(all, requester)
	}
}

// addAbsentLocked records that a name is refused or dead. It returns nil if the reserve has no room. Dead names may take
// only half of it.
func (s *nameSet) addAbsentLocked(id xds.ID, isDead bool) *absentName {
	n := s.absent[id]
	if n == nil {
		hasRoom := s.reserveLocked() > s.publisher.requestedLimit/reserveRatio/2
		if !isDead {
			hasRoom = s.numRefused < minRefusals || s.reserveLocked() > 0
		}
		if !hasRoom {
			s.hasLost = true
			return nil
		}
		n = s.rememberLocked(id)
	}
	if n.isDead && !isDead {
		n.isDead = false
		s.numRefused++
	}
	return n
}

// rememberLocked adds a name as dead.
func (s *nameSet) rememberLocked(id xds.ID) *absentName {
	if s.absent == nil {
		s.absent = map[xds.ID]*absentName{}
	}
	s.absent[id] = &absentName{isDead: true}
	s.chargeLocked(refusalBytes + len(id.Name))
	return s.absent[id]
}

// forgetLocked removes those of the names that are absent, because the client has them now or has unsubscribed.
func (s *nameSet) forgetLocked(ids []xds.ID) {
	if s.absent == nil {
		return
	}
	var u xds.Update
	for _, id := range ids {
		n := s.absent[id]
		if n == nil {
			continue
		}
		s.removeExplanationLocked(n, &u)
		s.chargeLocked(-refusalBytes - len(id.Name))
		delete(s.absent, id)
		if !n.isDead {
			s.numRefused--
		}
	}
	if len(s.absent) == 0 {
		s.absent = nil // maps do not shrink
	}
	if !u.Empty() {
		s.publisher.publishLocked(u)
	}
}

// markRequestedLocked records that the client itself has subscribed to a name, if that is absent.
func (s *nameSet) markRequestedLocked(id xds.ID) {
	if n := s.absent[id]; n != nil {
		n.isRequested = true
	}
}

// wasRequestedLocked reports whether a name is absent, and the client itself has subscribed to it.
func (s *nameSet) wasRequestedLocked(id xds.ID) bool {
	return s.absent[id] != nil && s.absent[id].isRequested
}

// explainLocked gives a refused name a placeholder, and adds that to an update if it is new.
func (s *nameSet) explainLocked(id xds.ID, n *absentName, u *xds.Update) {
	if n.explanation != nil {
		return
	}
	e := s.holder.explainLocked(id, s.reason())
	if e == nil {
		return
	}
	n.explanation = e
	s.chargeLocked(e.bytes())
	if !e.isPublished {
		e.isPublished = true
		u.Set = append(u.Set, e.resource)
	}
}

// reason returns the message for the calls to refused names.
func (s *nameSet) reason() string { return s.cause.Limit.Exceeded(s.cause.Namespace, s.cause.Size) }

// addExplanationLocked adds a reference to a placeholder, which build creates if it is new. It returns nil if that fails.
func (p *Publisher) addExplanationLocked(id xds.ID, reason string, build func() (*xds.Resource, error)) *explanation {
	e := p.explanations[id]
	if e == nil {
		resource, err := build()
		if err != nil {
			p.reportInvalid(id, err)
			return nil
		}
		e = &explanation{resource: resource, reason: reason}
		p.explanations[id] = e
	}
	e.streams++
	return e
}

// removeExplanationLocked takes the placeholder from a name, and adds its removal to an update if no stream needs it.
func (s *nameSet) removeExplanationLocked(n *absentName, u *xds.Update) {
	e := n.explanation
	if e == nil {
		return
	}
	n.explanation = nil
	s.chargeLocked(-e.bytes())
	e.streams--
	if e.streams == 0 {
		delete(s.publisher.explanations, e.resource.ID)
		u.Remove = append(u.Remove, e.resource.ID)
	}
}

func clusterID(name string) xds.ID { return xds.ID{Type: xds.Cluster, Name: name} }

func clusterIDs(names []string) []xds.ID { return idsOf(xds.Cluster, names) }

func idsOf(t xds.Type, names []string) []xds.ID {
	ids := make([]xds.ID, len(names))
	for i, name := range names {
		ids[i] = xds.ID{Type: t, Name: name}
	}
	return ids
}

func namesOf(ids []xds.ID) []string {
	names := make([]string, len(ids))
	for i, id := range ids {
		names[i] = id.Name
	}
	return names
}
