package numbering

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/redirection"
)

// Expiry and eviction scan the table, so they work in batches.
const (
	expiriesPerGrace  = 24
	evictionsPerTable = 16
)

// retire ends the redirection of a destination, if it is in use.
func (t *Table) retire(to netip.AddrPort, now time.Duration) error {
	if e := t.byDestination[to]; !e.isInUse() {
		return nil
	}
	if err := t.setRule(to, redirection.Rule{}); err != nil {
		return fmt.Errorf("failed to remove destination %s: %w", to, err)
	}
	e := t.byDestination[to]
	e.Retired = now
	if err := t.maps.PutNumber(to, e); err != nil {
		return fmt.Errorf("failed to retire the number of %s: %w", to, err)
	}
	t.set(to, e)
	t.noteChanged(to, e)
	return nil
}

// MarkGone marks the retired destinations whose address no longer exists.
func (t *Table) MarkGone(exists func(netip.Addr) bool) error {
	for to := range t.lingering {
		if exists(to.Addr()) {
			continue
		}
		e := t.byDestination[to]
		e.Gone = true
		if err := t.maps.PutNumber(to, e); err != nil {
			return fmt.Errorf("failed to reset connections to %s: %w", to, err)
		}
		t.set(to, e)
	}
	return nil
}

func (t *Table) release(to netip.AddrPort) error {
	e := t.byDestination[to]
	if err := t.maps.DeleteNumber(e.Number); err != nil {
		return fmt.Errorf("failed to release the number of %s: %w", to, err)
	}
	t.set(to, Entry{})
	t.noteChanged(to, e)
	return nil
}

// expire releases the numbers whose grace period is over.
func (t *Table) expire(now time.Duration) error {
	if now < t.nextExpiry {
		return nil
	}
	t.nextExpiry = now + t.limits.Grace/expiriesPerGrace
	for to, e := range t.byDestination {
		if e.Retired != 0 && now-e.Retired > t.limits.Grace {
			if err := t.release(to); err != nil {
				return err
			}
		}
	}
	return nil
}

// makeRoom reports whether a destination can be put to use. A Service takes the place of a pod if necessary.
func (t *Table) makeRoom(to netip.AddrPort, isService bool, now time.Duration) (ok bool, err error) {
	if t.inUse >= t.limits.InUse && isService && t.servicesInUse < t.inUse {
		err = t.displacePod(now)
	}
	if err != nil || t.inUse >= t.limits.InUse {
		return false, err
	}
	if _, isNumbered := t.byDestination[to]; isNumbered {
		return true, nil
	}
	if len(t.byDestination) >= t.limits.Numbers {
		err = t.evict()
	}
	return len(t.byDestination) < t.limits.Numbers, err
}

func (t *Table) displacePod(now time.Duration) error {
	for to, e := range t.byDestination {
		if e.isInUse() && !e.isService {
			t.waitingPods[to] = e.Rule
			return t.retire(to, now)
		}
	}
	return nil
}

// evict releases the oldest retired numbers of the first kind that has any: deleted pods, deleted Services, and other
// pods. A Service that still exists keeps its number, because connections to it can stay open for long.
func (t *Table) evict() error {
	type candidate struct {
		to      netip.AddrPort
		retired time.Duration
	}
	var oldest []candidate
	for _, kind := range []Entry{{Gone: true}, {Gone: true, isService: true}, {}} {
		for to, e := range t.byDestination {
			if e.Retired != 0 && e.Gone == kind.Gone && e.isService == kind.isService {
				oldest = append(oldest, candidate{to, e.Retired})
			}
		}
		if len(oldest) > 0 {
			break
		}
	}
	slices.SortFunc(oldest, func(a, b candidate) int { return cmp.Compare(a.retired, b.retired) })
	for _, c := range oldest[:min(len(oldest), 1+t.limits.Numbers/evictionsPerTable)] {
		if err := t.release(c.to); err != nil {
			return err
		}
	}
	return nil
}
