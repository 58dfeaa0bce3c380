package intake

import (
	"testing"

	"github.com/fingerpost/fingerpost/internal/budget"
)

func TestRoomForNames(t *testing.T) {
	const mib = 1 << 20
	a, b, c := Tenant{"a", true}, Tenant{"b", true}, Tenant{"c", true}
	x, y := Tenant{Name: "x"}, Tenant{Name: "y"}
	for name, tt := range map[string]struct {
		used   map[Tenant]int // in MiB, like want
		tenant Tenant
		want   int
		limit  *budget.Limit
	}{
		"streams keep a part of the share":   {map[Tenant]int{a: 100}, a, 4, budget.Clients},
		"a small tenant takes from a large":  {map[Tenant]int{a: 104, b: 104, c: 6}, c, 20, budget.AllClients},
		"large tenants take from no other":   {map[Tenant]int{a: 104, b: 44, c: 60}, b, 0, budget.AllClients},
		"unauthenticated clients have one":   {map[Tenant]int{x: 60, y: 40}, y, 4, budget.Clients},
		"a small one of those takes as well": {map[Tenant]int{x: 104, y: 1}, y, 25, budget.Clients},
	} {
		accounts := NewSmallBudget(128 * mib)
		for tenant, used := range tt.used {
			accounts.addLocked(accounts.accountLocked(tenant), used*mib)
		}
		if got := accounts.roomLocked(accounts.accountLocked(tt.tenant), NewNames); got.Bytes != tt.want*mib || got.Limit != tt.limit {
			t.Errorf("%s: %d MiB of %s, want %d of %s", name, got.Bytes/mib, got.Limit.Name, tt.want, tt.limit.Name)
		}
	}
}
