//go:build integration

package nodecache_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
)

// Set seed to the number that a failure printed to run only that history.
const seed = 0

func TestRandomHistoriesAgreeWithTheModel(t *testing.T) {
	const shards, steps = 2, 25
	histories := 10_000
	if testing.Short() {
		histories = 1_000
	}
	base := rand.Uint64()
	if seed != 0 {
		base, histories = seed, shards
	}
	for shard := range shards {
		t.Run(fmt.Sprint(shard), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				for i := range uint64(histories / shards) {
					s := base + 2*i + uint64(shard)
					r := rand.New(rand.NewPCG(s, 0))
					if runHistory(t, r.IntN, steps); t.Failed() {
						t.Fatalf("the history of seed %d", s)
					}
				}
			})
		})
	}
}
