package findings

import findingsv1 "github.com/fingerpost/fingerpost/agent/internal/findings/fingerpost/findings/v1"

// outbox holds the findings for one peer, which gets one request at a time.
type outbox struct {
	queued   map[string]map[key]bool // by namespace
	inFlight []key
}

func (b *outbox) add(k key) {
	if b.queued[k.pool.Namespace] == nil {
		b.queued[k.pool.Namespace] = map[key]bool{}
	}
	b.queued[k.pool.Namespace][k] = true
}

// take marks the next batch as in flight, and returns the current versions of its findings. Namespaces take turns, so
// that none delays the others.
func (b *outbox) take(t *table) (batch []*findingsv1.SignedFinding) {
	for len(b.queued) > 0 {
		for namespace, keys := range b.queued {
			if len(batch) == maxBatch {
				return batch
			}
			var k key
			for k = range keys {
				break
			}
			if delete(keys, k); len(keys) == 0 {
				delete(b.queued, namespace)
			}
			if f := t.get(k); f != nil {
				b.inFlight, batch = append(b.inFlight, k), append(batch, f.signed)
			}
		}
	}
	return batch
}
