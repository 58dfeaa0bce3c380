package fairshare

import (
	"slices"
	"testing"
)

func TestOneUserOfATableLeavesRoom(t *testing.T) {
	const limit = 1000
	all := 0
	fill := func() (own int) {
		for MayGrow(own, all, limit) {
			own, all = own+1, all+1
		}
		return own
	}
	large := []int{fill(), fill(), fill(), fill()}
	if !slices.Equal(large, []int{250, 250, 250, 31}) {
		t.Errorf("%v", large)
	}
	if small := fill(); small != 31 {
		t.Errorf("the next user has room for %d", small)
	}
}
