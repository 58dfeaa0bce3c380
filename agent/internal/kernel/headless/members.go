// Package headless remembers which redirect addresses belong to the headless Services that are load-balanced.
//
// A gRPC client resolves a name again only after it has lost a connection, and at most every 30 seconds. Its connections
// end at the sidecar, so they outlive the pods that it dialed, and must keep leading to the Service. They also
// outlive the Service, as a direct connection would, so that it can be recreated:
//
//	current ──pod terminates or leaves the Service──▶ departed ──no connection uses its number──▶ forgotten
package headless

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// keepUnused is how long a departed member outlives the last data on its connections. A sidecar pings idle connections
	// every minute.
	keepUnused = 5 * time.Minute
	// maxDeparted limits the departed members of one Service. Those that were used longest ago are forgotten first.
	maxDeparted = 4096
)

// Members has the current and departed members of all Services. The zero value is empty. It is safe for concurrent use.
type Members struct {
	// mu guards the fields below.
	mu       sync.Mutex
	series   uint32 // of the numbers
	services map[nodecache.Name]*service
	changed  map[nodecache.Name]bool // since the last TakeChanges
	version  uint64                  // counts the changes
}

type service struct {
	isBalanced bool
	isDeleted  bool // its members have all departed
	current    []redirection.Member
	departed   []departed
	// lacksNumbers is set if a current member has no number, as when the kernel's table is full.
	lacksNumbers bool
}

type departed struct {
	redirection.Member
	lastUsed time.Time
}

func (ms *Members) markChanged(name nodecache.Name) {
	if ms.changed == nil {
		ms.changed = map[nodecache.Name]bool{}
	}
	ms.changed[name] = true
	ms.version++
}

// SetSeries forgets all members if their numbers are from another series.
func (ms *Members) SetSeries(series uint32) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	if ms.series == series {
		return
	}
	for name := range ms.services {
		ms.markChanged(name)
	}
	ms.series, ms.services = series, nil
}

// Update replaces the current members of some Services. A nil value stands for a deleted Service, whose members depart.
// With isComplete, so does a missing one.
func (ms *Members) Update(services map[nodecache.Name]*redirection.Headless, isComplete bool) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	for name, s := range ms.services {
		h, isListed := services[name]
		if h == nil && (isListed || isComplete) {
			s.update(&redirection.Headless{IsBalanced: s.isBalanced})
			s.isDeleted = true
			ms.markChanged(name)
		}
	}
	for name, h := range services {
		if h != nil && (h.IsBalanced || ms.services[name] != nil) {
			ms.ensure(name).update(h)
			ms.markChanged(name)
		}
	}
}

// ForgetDeleted forgets the deleted Services for which a function returns true.
func (ms *Members) ForgetDeleted(mustForget func(nodecache.Name) bool) {
	ms.mu.Lock()
	var deleted []nodecache.Name
	for name, s := range ms.services {
		if s.isDeleted {
			deleted = append(deleted, name)
		}
	}
	ms.mu.Unlock()
	deleted = slices.DeleteFunc(deleted, func(name nodecache.Name) bool { return !mustForget(name) })
	ms.mu.Lock()
	defer ms.mu.Unlock()
	for _, name := range deleted {
		delete(ms.services, name)
		ms.markChanged(name)
	}
}

func (ms *Members) ensure(name nodecache.Name) *service {
	if ms.services == nil {
		ms.services = map[nodecache.Name]*service{}
	}
	if ms.services[name] == nil {
		ms.services[name] = &service{}
	}
	return ms.services[name]
}

// podPort identifies a member within its Service.
type podPort struct {
	addr netip.AddrPort
	pod  string
}

func (s *service) update(h *redirection.Headless) {
	for _, m := range s.current {
		if m.Number.IsValid() {
			s.departed = append(s.departed, departed{m, time.Now()})
		}
	}
	s.isBalanced, s.current, s.lacksNumbers = h.IsBalanced, slices.Clone(h.Members), true
	s.isDeleted = false
	isCurrent := map[podPort]bool{}
	for _, m := range s.current {
		isCurrent[podPort{m.Addr, m.Pod}] = true
	}
	s.departed = slices.DeleteFunc(s.departed, func(d departed) bool { return isCurrent[podPort{d.Addr, d.Pod}] })
	if len(s.departed) > maxDeparted {
		slices.SortStableFunc(s.departed, func(a, b departed) int { return b.lastUsed.Compare(a.lastUsed) })
		s.departed = slices.Delete(s.departed, maxDeparted, len(s.departed))
	}
}

// SetNumbers looks up the numbers that current members lack.
func (ms *Members) SetNumbers(numberOf func(netip.AddrPort) (netip.Addr, bool)) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	for name, s := range ms.services {
		if !s.lacksNumbers {
			continue
		}
		s.lacksNumbers = false
		for i := range s.current {
			m := &s.current[i]
			if m.Number.IsValid() {
				continue
			}
			m.Number, _ = numberOf(m.Addr)
			if m.Number.IsValid() {
				ms.markChanged(name)
			} else {
				s.lacksNumbers = true
			}
		}
	}
}

// Departed returns the departed members of all Services.
func (ms *Members) Departed() (all []redirection.Member) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	for _, s := range ms.services {
		for _, d := range s.departed {
			all = append(all, d.Member)
		}
	}
	return all
}

// Addrs returns the addresses of all members. A current member's pod may already be deleted, because updates lag.
func (ms *Members) Addrs() map[netip.Addr]bool {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	addrs := map[netip.Addr]bool{}
	for _, s := range ms.services {
		for _, m := range s.current {
			addrs[m.Addr.Addr()] = true
		}
		for _, d := range s.departed {
			addrs[d.Addr.Addr()] = true
		}
	}
	return addrs
}

// Expire records which numbers have carried data since its last call, and forgets the departed members that are no longer
// used.
func (ms *Members) Expire(used map[netip.Addr]bool) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	for name, s := range ms.services {
		for i := range s.departed {
			if used[s.departed[i].Number] {
				s.departed[i].lastUsed = time.Now()
			}
		}
		before := len(s.departed)
		s.departed = slices.DeleteFunc(s.departed, func(d departed) bool { return time.Since(d.lastUsed) > keepUnused })
		if len(s.departed) < before {
			ms.markChanged(name)
		}
		if (!s.isBalanced || s.isDeleted) && len(s.departed) == 0 {
			delete(ms.services, name)
		}
	}
}

// TakeChanges returns the Services that have changed since its last call, with all members that have numbers. The value of
// a Service without such members is nil.
func (ms *Members) TakeChanges() map[nodecache.Name]*redirection.Headless {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	changes := map[nodecache.Name]*redirection.Headless{}
	for name := range ms.changed {
		changes[name] = cmp.Or(ms.services[name], &service{}).numbered()
	}
	ms.changed = nil
	return changes
}

// numbered returns the members that have numbers, sorted by number, or nil if there are none.
func (s *service) numbered() *redirection.Headless {
	byNumber := map[netip.Addr]redirection.Member{}
	for _, d := range s.departed {
		byNumber[d.Number] = d.Member
	}
	for _, m := range s.current {
		if m.Number.IsValid() {
			byNumber[m.Number] = m
		}
	}
	if len(byNumber) == 0 {
		return nil
	}
	members := slices.SortedFunc(maps.Values(byNumber), func(a, b redirection.Member) int { return a.Number.Compare(b.Number) })
	return &redirection.Headless{IsBalanced: s.isBalanced, Members: members}
}
