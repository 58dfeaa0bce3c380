package fairshare

import (
	"context"
	"slices"
	"sync"
)

// Semaphore limits concurrent work. Waiting tenants take turns, so a tenant's backlog delays only that tenant.
type Semaphore struct {
	// mu guards the fields below.
	mu      sync.Mutex
	free    int
	waiting map[string][]chan struct{} // by tenant, oldest first; closed to grant a slot
	turns   []string                   // the keys of waiting, in the order of their turns
}

// NewSemaphore returns a semaphore with the given number of slots.
func NewSemaphore(slots int) *Semaphore {
	return &Semaphore{free: slots, waiting: map[string][]chan struct{}{}}
}

// Acquire waits for a slot. Unless it returns the context's error, the caller must call [Semaphore.Release].
func (s *Semaphore) Acquire(ctx context.Context, tenant string) error {
	granted := s.enqueue(tenant)
	if granted == nil {
		return nil
	}
	select {
	case <-granted:
		return nil
	case <-ctx.Done():
		if !s.withdraw(tenant, granted) {
			s.Release()
		}
		return ctx.Err()
	}
}

// enqueue takes a free slot and returns nil, or else returns the channel to wait on.
func (s *Semaphore) enqueue(tenant string) chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.free > 0 {
		s.free--
		return nil
	}
	if len(s.waiting[tenant]) == 0 {
		s.turns = append(s.turns, tenant)
	}
	granted := make(chan struct{})
	s.waiting[tenant] = append(s.waiting[tenant], granted)
	return granted
}

// withdraw ends a wait. It returns false if the slot has already been granted.
func (s *Semaphore) withdraw(tenant string, granted chan struct{}) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(s.waiting[tenant], granted)
	if i < 0 {
		return false
	}
	s.waiting[tenant] = slices.Delete(s.waiting[tenant], i, i+1)
	if len(s.waiting[tenant]) == 0 {
		delete(s.waiting, tenant)
		s.turns = slices.DeleteFunc(s.turns, func(other string) bool { return other == tenant })
	}
	return true
}

// Release passes a slot to the tenant whose turn it is.
func (s *Semaphore) Release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.turns) == 0 {
		s.free++
		return
	}
	tenant := s.turns[0]
	s.turns = s.turns[1:]
	queue := s.waiting[tenant]
	close(queue[0])
	if len(queue) == 1 {
		delete(s.waiting, tenant)
		return
	}
	s.waiting[tenant] = queue[1:]
	s.turns = append(s.turns, tenant)
}
