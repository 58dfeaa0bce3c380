package intake

import "github.com/fingerpost/fingerpost/internal/budget"

// smallTenantRatio is how many times larger another tenant must be before it loses a connection for a tenant's names.
// The evicted client asks for the same names again, so it must not be able to evict the other in turn.
const smallTenantRatio = 4

// Room is what remains of the tightest limit.
type Room struct {
	Bytes int // negative if the limit is exceeded
	Limit *budget.Limit
	Size  int // of the limit, in bytes
}

// Min returns the room with fewer bytes.
func (r Room) Min(other Room) Room {
	if other.Bytes < r.Bytes {
		return other
	}
	return r
}

// roomLocked returns how much an account may add at a level.
func (b *Budget) roomLocked(a *account, l Level) Room {
	own, largest := a.used, b.largestLocked(true).usedOrZero()
	share := Room{Limit: budget.Clients, Size: b.share}
	if a.tenant.IsAuthenticated {
		share.Bytes = l.usable(b.share) - a.used + a.passing
		largest = max(largest, b.unauthenticated)
	} else {
		free := l.usable(b.unauthenticatedLimitLocked()) - b.unauthenticated + b.passing
		share.Bytes = sharedRoom(free, a.used, b.largestLocked(false).usedOrZero())
		own = b.unauthenticated
	}
	free := l.usable(b.total) - b.used
	return share.Min(Room{Bytes: sharedRoom(free, own, largest), Limit: budget.AllClients, Size: b.total})
}

// sharedRoom returns a tenant's room within a limit that it shares with others: the free bytes, or what it may take from
// the largest tenant.
func sharedRoom(free, own, largest int) int { return max(free, largest/smallTenantRatio-own) }

func (a *account) usedOrZero() int {
	if a == nil {
		return 0
	}
	return a.used
}
