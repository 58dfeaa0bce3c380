package table

import (
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/testseed"
)

func TestIDSetBehavesLikeAMap(t *testing.T) {
	rng := testseed.Rand(3, 4)
	const ids = 400
	for range 200 {
		var sets [2]IDSet
		models := [2]map[uint32]bool{{}, {}}
		for range 60 {
			i := rng.IntN(2)
			b, m, o, n := &sets[i], models[i], sets[1-i], models[1-i]
			id := uint32(rng.IntN(ids))
			switch rng.IntN(9) {
			case 0, 1, 2, 3:
				b.Set(id)
				m[id] = true
			case 4:
				b.Clear(id)
				delete(m, id)
			case 5:
				b.Subtract(o)
				for id := range n {
					delete(m, id)
				}
			case 6:
				b.Intersect(o)
				for id := range m {
					if !n[id] {
						delete(m, id)
					}
				}
			case 7:
				b.Unite(o)
				for id := range n {
					m[id] = true
				}
			case 8:
				if rng.IntN(4) == 0 {
					b.Reset()
					clear(m)
				}
			}
			var want, wantExcept []uint32
			for id := range uint32(ids) {
				if m[id] != b.Has(id) {
					t.Fatalf("has %d: %v", id, b.Has(id))
				}
				if m[id] {
					want = append(want, id)
					if !n[id] {
						wantExcept = append(wantExcept, id)
					}
				}
			}
			got, except := slices.Collect(b.All()), slices.Collect(b.Except(o))
			if !slices.Equal(got, want) || !slices.Equal(except, wantExcept) || b.Count() != len(want) || b.IsEmpty() != (len(want) == 0) {
				t.Fatalf("got %d, want %d; without the other %d, want %d", got, want, except, wantExcept)
			}
		}
	}
}

// The cost of a change for a client must not depend on the number of names.
func TestIDSetOfOneIDIsOneWord(t *testing.T) {
	var b IDSet
	for _, id := range []uint32{100_000, 7, 64_000, 64} {
		b.Set(id)
		if b.to-b.from != 1 {
			t.Fatalf("%d is one id in %d words", id, b.to-b.from)
		}
		b.Clear(id)
		if !b.IsEmpty() {
			t.Fatal("not empty")
		}
	}
}
