package intake

import "github.com/fingerpost/fingerpost/internal/budget"

// MaxDecodedBytes is maxDecodedBytes.
const MaxDecodedBytes = maxDecodedBytes

// NewSmallBudget returns a budget with the given share.
func NewSmallBudget(share int) *Budget {
	b := NewBudget(nil)
	b.share, b.total = share, share*budget.AllClients.Size/budget.Clients.Size
	return b
}

// IsEmpty reports whether nothing is counted.
func (b *Budget) IsEmpty() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	hasNoBytes := b.used == 0 && b.unauthenticated == 0 && b.writtenOff == 0 && b.passing == 0
	return hasNoBytes && !b.Loaded.IsSet() && len(b.accounts)+len(b.streams) == 0
}
