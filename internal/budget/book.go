package budget

import (
	"maps"
	"sync"
)

// Verdicts has the namespaces whose objects need more than a limit, with the refused objects as KIND/NAME. It is keyed by
// the limit's name, and then by the account.
type Verdicts map[string]map[string][]string

// Book holds the ledgers of one agent. It and its ledgers are safe for concurrent use.
type Book struct {
	Scale Scale // read-only

	// mu guards the fields below, and all ledgers.
	mu       sync.Mutex
	ledgers  map[*Limit]anyLedger
	restored Verdicts
	isOpen   bool
	changes  uint64
}

// anyLedger is a [Ledger] with any type of key. Book.mu must be held.
type anyLedger interface {
	report(r *Report)
	verdicts() map[string][]string
}

// NewBook returns a book without ledgers.
func NewBook(s Scale) *Book { return &Book{Scale: s, ledgers: map[*Limit]anyLedger{}} }

// Restore makes the ledgers repeat the verdicts of an earlier agent. Call it before the first object arrives.
func (b *Book) Restore(v Verdicts) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.restored = v
}

// Open records that the agent has begun to serve its objects. From then on, what is in effect stays in effect.
func (b *Book) Open() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.isOpen = true
	b.changes++
}

// Changes returns a number that grows whenever the result of [Book.Verdicts] may have changed.
func (b *Book) Changes() uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.changes
}

// Verdicts returns what the next agent needs to keep the same objects in effect.
func (b *Book) Verdicts() Verdicts {
	b.mu.Lock()
	defer b.mu.Unlock()
	all := Verdicts{}
	maps.Copy(all, b.restored) // for the ledgers that do not exist yet
	for l, ledger := range b.ledgers {
		all[l.Name] = ledger.verdicts()
	}
	maps.DeleteFunc(all, func(_ string, accounts map[string][]string) bool { return len(accounts) == 0 })
	return all
}

// Report returns the state of all ledgers.
func (b *Book) Report() (r Report) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, ledger := range b.ledgers {
		ledger.report(&r)
	}
	return r
}
