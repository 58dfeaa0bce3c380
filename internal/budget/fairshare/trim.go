package fairshare

import "slices"

// Trim returns the entries that must be evicted so that limit entries remain. The entries are sorted with the most
// valuable first. Those that a tenant has beyond half of the limit are evicted before any others.
//
// More entries never save one from eviction, so replicas that merge and trim their tables in any order end up equal.
func Trim[T any](entries []T, limit int, tenantOf func(T) string) (evicted []T) {
	if len(entries) <= limit {
		return nil
	}
	usage := Usage{}
	within := make([]T, 0, len(entries))
	var beyond []T
	for _, e := range entries {
		tenant := tenantOf(e)
		usage.Add(tenant, 1)
		if usage[tenant] > limit/2 {
			beyond = append(beyond, e)
		} else {
			within = append(within, e)
		}
	}
	return append(within, beyond...)[limit:]
}

// TrimMap is like [Trim], and deletes the evicted entries from a map. compare sorts the oldest value first.
func TrimMap[K comparable, V any](m map[K]V, limit int, tenantOf func(K) string, compare func(a, b V) int) {
	if len(m) <= limit {
		return
	}
	type entry struct {
		key   K
		value V
	}
	entries := make([]entry, 0, len(m))
	for key, value := range m {
		entries = append(entries, entry{key, value})
	}
	slices.SortFunc(entries, func(a, b entry) int { return compare(b.value, a.value) })
	for _, e := range Trim(entries, limit, func(e entry) string { return tenantOf(e.key) }) {
		delete(m, e.key)
	}
}
