// Package quota shares bounded tables between tenants.
package quota

// MayGrow reports whether a tenant with own entries may add one to a table that has all entries. Each tenant may use at
// most a quarter of the limit. The last quarter is reserved for tenants below 1/32 of the limit, so that a few large
// tenants cannot lock out the others.
func MayGrow(own, all, limit int) bool {
	return all < limit && own < max(limit/4, 1) && (all < limit/4*3 || own < max(limit/32, 1))
}
