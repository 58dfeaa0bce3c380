package numbering

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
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

// Release removes a destination and releases its number, without a grace period.
func (t *Table) Release(to netip.AddrPort) error {
	to = Key(to)
	if _, isNumbered := t.byDestination[to]; !isNumbered {
		return nil
	}
	if err := t.setRule(to, redirection.Rule{}); err != nil {
		return fmt.Errorf("failed to remove destination %s: %w", to, err)
	}
	return t.release(to)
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

// makeRoom reports whether a destination can be put to use. It displaces another destination if necessary.
func (t *Table) makeRoom(to netip.AddrPort, g group, now time.Duration) (ok bool, err error) {
	var giver group
	isFull := t.inUse >= t.limits.InUse
	if isFull {
		if giver, ok = t.shares.giver(g); !ok {
			return false, nil
		}
	}
	_, isNumbered := t.byDestination[to]
	if !isNumbered && len(t.byDestination) >= t.limits.Numbers {
		if err := t.evict(g.namespace); err != nil || len(t.byDestination) >= t.limits.Numbers {
			return false, err
		}
	}
	if isFull {
		err = t.displace(giver, now)
	}
	return t.inUse < t.limits.InUse, err
}

// displace makes one of a group's destinations wait.
func (t *Table) displace(g group, now time.Duration) error {
	for to, e := range t.byDestination {
		if e.isInUse() && e.group == g {
			t.waiting.add(to, g, e.Rule)
			return t.retire(to, now)
		}
	}
	return nil
}

type retiredNumber struct {
	to netip.AddrPort
	Entry
}

// evictable returns the retired numbers of the first kind that has any: deleted pods, deleted Services, and other pods.
// If a namespace has more than half of the retired numbers, only its own count. A Service that still exists keeps its
// number, because connections to it can stay open for long, unless a namespace with fewer numbers needs it.
func (t *Table) evictable(forNamespace string) []retiredNumber {
	usage := fairshare.Usage{}
	for _, e := range t.byDestination {
		if e.Retired != 0 {
			usage.Add(e.namespace, 1)
		}
	}
	largest, n := usage.Largest()
	isMajority := n > (len(t.byDestination)-t.inUse)/2
	for _, kind := range []struct{ gone, isService bool }{{true, false}, {true, true}, {false, false}, {false, true}} {
		isLiveService := kind.isService && !kind.gone
		if isLiveService && largest == forNamespace {
			break
		}
		var found []retiredNumber
		for to, e := range t.byDestination {
			isSpared := e.namespace != largest && (isMajority || isLiveService)
			if e.Retired != 0 && e.Gone == kind.gone && e.isService == kind.isService && !isSpared {
				found = append(found, retiredNumber{to, e})
			}
		}
		if len(found) > 0 {
			return found
		}
	}
	return nil
}

// evict releases a batch of the oldest numbers that may give way to a namespace.
func (t *Table) evict(forNamespace string) error {
	if t.exhausted[forNamespace] {
		return nil
	}
	oldest := t.evictable(forNamespace)
	t.exhausted[forNamespace] = len(oldest) == 0
	slices.SortFunc(oldest, func(a, b retiredNumber) int { return cmp.Compare(a.Retired, b.Retired) })
	for _, c := range oldest[:min(len(oldest), 1+t.limits.Numbers/evictionsPerTable)] {
		if err := t.release(c.to); err != nil {
			return err
		}
	}
	return nil
}
