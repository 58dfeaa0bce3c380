package fairshare

// Log is a bounded history in the order of arrival. The zero value is an empty log.
type Log[T any] struct {
	entries []logEntry[T] // oldest first
	usage   Usage
}

type logEntry[T any] struct {
	tenant string
	value  T
}

// Add appends a value. If the log then exceeds the limit, Add evicts and returns the oldest value of the tenant that has
// more than half of the entries, or else the oldest of all.
func (l *Log[T]) Add(tenant string, value T, limit int) (evicted T, ok bool) {
	if l.usage == nil {
		l.usage = Usage{}
	}
	l.entries = append(l.entries, logEntry[T]{tenant, value})
	l.usage.Add(tenant, 1)
	if len(l.entries) <= limit {
		return evicted, false
	}
	i := 0
	if largest, n := l.usage.Largest(); n > limit/2 {
		for l.entries[i].tenant != largest {
			i++
		}
	}
	return l.Remove(i), true
}

// Remove removes and returns a value. It takes time in proportion to the index.
func (l *Log[T]) Remove(i int) T {
	removed := l.entries[i]
	l.usage.Add(removed.tenant, -1)
	copy(l.entries[1:], l.entries[:i])
	l.entries[0] = logEntry[T]{}
	l.entries = l.entries[1:]
	return removed.value
}

// Len returns the number of values.
func (l *Log[T]) Len() int { return len(l.entries) }

// At returns a value, which is valid until the log changes. The oldest has the index 0.
func (l *Log[T]) At(i int) *T { return &l.entries[i].value }
