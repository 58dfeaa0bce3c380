package intake

import (
	"maps"
	"time"

	"github.com/fingerpost/fingerpost/internal/budget"
)

// refusalTime is for how long a refusal is reported.
const refusalTime = time.Minute

// refusal is a limit that the clients of a namespace have reached. The namespace of unauthenticated clients is empty.
type refusal struct {
	limit     *budget.Limit
	namespace string
}

func (b *Budget) noteRefusalLocked(l *budget.Limit, t Tenant) {
	if !t.IsAuthenticated {
		t.Name = ""
	}
	b.refused[refusal{l, t.Name}] = time.Now()
}

// Limits returns the usage of the accounts, and the namespaces whose clients were refused in the last minute.
func (b *Budget) Limits() (r budget.Report) {
	b.mu.Lock()
	defer b.mu.Unlock()
	used := map[string]int{"": b.unauthenticated}
	for t, a := range b.accounts {
		if t.IsAuthenticated {
			used[t.Name] = a.used
		}
	}
	r.AddUsage(budget.Clients, b.share, used)
	r.AddUsage(budget.AllClients, b.total, map[string]int{"": b.used})
	maps.DeleteFunc(b.refused, func(_ refusal, at time.Time) bool { return time.Since(at) > refusalTime })
	for f := range b.refused {
		size := b.share
		if f.limit == budget.AllClients {
			size = b.total
		}
		r.Refusals = append(r.Refusals, budget.ClientRefusal(f.limit, size, f.namespace))
	}
	return r
}
