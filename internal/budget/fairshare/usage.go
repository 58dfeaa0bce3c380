// Package fairshare keeps one tenant from taking a bounded resource away from the others. A tenant is a namespace, or
// the address of a client whose namespace is unknown. It may use the whole resource while no other tenant needs it.
//
// There are three rules:
//
//   - A table that cannot evict keeps room for small tenants; see [MayGrow].
//   - If all entries are in use, the tenant with the most gives way; see [Usage.Largest].
//   - In a history, the oldest entries give way, unless a tenant has more than half of the table; see [Trim] and [Log].
//     Equal shares would let the entries of long-deleted namespaces crowd out the current ones.
//
// Only [Semaphore] is safe for concurrent use.
package fairshare

// Usage has the number of entries of each tenant that has any.
type Usage map[string]int

// Add changes a tenant's number of entries by n, which may be negative.
func (u Usage) Add(tenant string, n int) {
	u[tenant] += n
	if u[tenant] == 0 {
		delete(u, tenant)
	}
}

// Largest returns the tenant with the most entries, and their number. Of equal tenants, it returns the first by name.
func (u Usage) Largest() (tenant string, entries int) {
	for other, n := range u {
		if n > entries || n == entries && other < tenant {
			tenant, entries = other, n
		}
	}
	return tenant, entries
}

// MayGrow reports whether a tenant with own entries may add one to a table that has all entries. Each tenant may use at
// most a quarter of the limit. The last quarter is reserved for tenants below 1/32 of the limit, so that a few large
// tenants cannot lock out the others.
func MayGrow(own, all, limit int) bool {
	return all < limit && own < max(limit/4, 1) && (all < limit/4*3 || own < max(limit/32, 1))
}
