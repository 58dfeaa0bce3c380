package budget

import (
	"cmp"
	"slices"
	"time"
)

// HeadroomPercent is by how much the objects that are in effect can grow beyond a limit.
const HeadroomPercent = 25

// Charge is an object's claim on its namespace's budget.
type Charge struct {
	Namespace string
	// Service is set if the namespace has a separate account for each Service.
	Service string
	Bytes   int
	// The remaining fields order the charges. Optional objects get only the room that the others leave, and an object of
	// unknown age counts as the newest.
	IsOptional bool
	Created    time.Time
	Kind, Name string
}

func (c *Charge) account() string {
	if c.Service == "" {
		return c.Namespace
	}
	return c.Namespace + " " + c.Service
}

func (c *Charge) object() string { return c.Kind + "/" + c.Name }

// Ledger decides which objects fit in the budget of their namespace.
//
// While the agent starts, the verdicts depend only on the objects and on [Book.Restore]: an object fits if the older ones
// that fit leave room for it. After [Book.Open], an object that is in effect stays in effect, unless it grows beyond the
// headroom. Refused objects take the room that becomes free, oldest first.
type Ledger[K comparable] struct {
	book     *Book
	limit    *Limit
	size     int
	isListed func() bool
	entries  map[K]*entry[K]
	accounts map[string]*account[K]
}

type entry[K comparable] struct {
	Charge
	key        K
	isRefused  bool
	wasRefused bool // by the earlier agent
}

func (e *entry[K]) compare(f *entry[K]) int {
	return cmp.Or(
		compareBools(e.IsOptional, f.IsOptional),
		compareBools(e.wasRefused, f.wasRefused),
		compareBools(e.Created.IsZero(), f.Created.IsZero()),
		e.Created.Compare(f.Created),
		cmp.Compare(e.Name, f.Name),
		cmp.Compare(e.Kind, f.Kind),
	)
}

// compareBools sorts false first.
func compareBools(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// account holds the charges of one namespace. It is never empty.
type account[K comparable] struct {
	entries []*entry[K] // sorted
	bytes   int         // of all entries, including the refused ones
	refused int
}

// NewLedger adds an empty ledger to a book, in place of any other for the limit. isListed, if not nil, reports whether all
// objects that existed at startup have arrived. It must not block.
func NewLedger[K comparable](b *Book, limit *Limit, isListed func() bool) *Ledger[K] {
	l := &Ledger[K]{
		book: b, limit: limit, size: b.Scale.Of(limit), isListed: isListed,
		entries: map[K]*entry[K]{}, accounts: map[string]*account[K]{},
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.ledgers[limit] = l
	return l
}

// Size returns the budget of a namespace, in bytes.
func (l *Ledger[K]) Size() int { return l.size }

// Exceeded returns the message for a namespace that has no room.
func (l *Ledger[K]) Exceeded(namespace string) string { return l.limit.Exceeded(namespace, l.size) }

func (l *Ledger[K]) headroom() int { return l.size / 100 * HeadroomPercent }

func (l *Ledger[K]) isOpen() bool { return l.book.isOpen && (l.isListed == nil || l.isListed()) }

// Refuses reports whether an object has a charge that does not fit.
func (l *Ledger[K]) Refuses(key K) bool {
	l.book.mu.Lock()
	defer l.book.mu.Unlock()
	e := l.entries[key]
	return e != nil && e.isRefused
}

// Set adds or replaces an object's charge, and returns the other objects whose verdict has changed. A charge without
// bytes is removed.
func (l *Ledger[K]) Set(key K, c Charge) (changed []K) {
	l.book.mu.Lock()
	defer l.book.mu.Unlock()
	old := l.entries[key]
	if old != nil && old.Charge == c {
		return nil
	}
	if old != nil {
		l.take(old)
	}
	if c.Bytes > 0 {
		e := &entry[K]{Charge: c, key: key, isRefused: true}
		e.wasRefused = !l.isOpen() && slices.Contains(l.book.restored[l.limit.Name][c.account()], c.object())
		if old != nil && !old.isRefused && old.account() == c.account() {
			e.isRefused = c.Bytes > old.Bytes && !l.hasHeadroom(c)
		}
		l.put(e)
	}
	if old != nil && old.account() != c.account() {
		changed = l.settle(old.account())
	}
	changed = append(changed, l.settle(c.account())...)
	return slices.DeleteFunc(changed, func(k K) bool { return k == key })
}

// Remove removes an object's charge, and returns the objects whose verdict has changed.
func (l *Ledger[K]) Remove(key K) (changed []K) { return l.Set(key, Charge{}) }

// hasHeadroom reports whether an object that was in effect may stay so with a new charge, which is not in the ledger.
func (l *Ledger[K]) hasHeadroom(c Charge) bool {
	a, room := l.accounts[c.account()], l.size+l.headroom()-c.Bytes
	if a == nil {
		return room >= 0
	}
	return a.bytes <= room || a.bytesInEffect() <= room
}

// bytesInEffect excludes the optional objects.
func (a *account[K]) bytesInEffect() (bytes int) {
	for _, e := range a.entries {
		if !e.isRefused && !e.IsOptional {
			bytes += e.Bytes
		}
	}
	return bytes
}

func (l *Ledger[K]) put(e *entry[K]) {
	a := l.accounts[e.account()]
	if a == nil {
		a = &account[K]{}
		l.accounts[e.account()] = a
	}
	a.entries = slices.Insert(a.entries, a.position(e), e)
	a.bytes += e.Bytes
	if e.isRefused {
		a.refused++
	}
	l.entries[e.key] = e
	if a.bytes <= l.size && a.refused == 1 && e.isRefused { // the usual case needs no pass over the account
		e.isRefused, a.refused = false, 0
	}
}

func (l *Ledger[K]) take(e *entry[K]) {
	a := l.accounts[e.account()]
	if a.bytes > l.size {
		l.book.changes++
	}
	i := a.position(e)
	i += slices.Index(a.entries[i:], e)
	a.entries = slices.Delete(a.entries, i, i+1)
	a.bytes -= e.Bytes
	if e.isRefused {
		a.refused--
	}
	if len(a.entries) == 0 {
		delete(l.accounts, e.account())
	}
	delete(l.entries, e.key)
}

// position returns the index of the first entry that does not sort before e.
func (a *account[K]) position(e *entry[K]) int {
	i, _ := slices.BinarySearchFunc(a.entries, e, (*entry[K]).compare)
	return i
}

// settle updates the verdicts of an account, and returns the objects whose verdict has changed.
func (l *Ledger[K]) settle(name string) (changed []K) {
	a := l.accounts[name]
	if a == nil || a.bytes <= l.size && a.refused == 0 {
		return nil
	}
	l.book.changes++
	room, isOpen := l.size, l.isOpen()
	if isOpen {
		room -= a.bytesInEffect()
	}
	_, wasFull := l.book.restored[l.limit.Name][name]
	a.refused = 0
	for _, e := range a.entries {
		if isOpen && !e.isRefused && !e.IsOptional {
			continue
		}
		isRefused := e.Bytes > room
		if wasInEffect := !isOpen && wasFull && !e.wasRefused && !e.IsOptional; wasInEffect {
			isRefused = e.Bytes > room+l.headroom()
		}
		if isRefused {
			a.refused++
		} else {
			room -= e.Bytes
		}
		if isRefused != e.isRefused {
			e.isRefused = isRefused
			changed = append(changed, e.key)
		}
	}
	return changed
}

func (l *Ledger[K]) report(r *Report) {
	for _, a := range l.accounts {
		u := Usage{Limit: l.limit, Namespace: a.entries[0].Namespace, Size: l.size}
		for _, e := range a.entries {
			if e.IsOptional {
				break
			}
			u.Used += e.Bytes
			if e.isRefused {
				r.Refusals = append(r.Refusals,
					Refusal{Limit: l.limit, Size: l.size, Namespace: e.Namespace, Kind: e.Kind, Name: e.Name})
			}
		}
		r.Usage = append(r.Usage, u)
	}
}

func (l *Ledger[K]) verdicts() map[string][]string {
	if !l.isOpen() {
		return l.book.restored[l.limit.Name]
	}
	accounts := map[string][]string{}
	for name, a := range l.accounts {
		if a.bytes <= l.size {
			continue
		}
		accounts[name] = []string{}
		for _, e := range a.entries {
			if e.isRefused && !e.IsOptional {
				accounts[name] = append(accounts[name], e.object())
			}
		}
	}
	return accounts
}
