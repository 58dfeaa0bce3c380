package testseed_test

import (
	"math/rand/v2"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/testseed"
)

func TestEnvironmentMovesTheSeed(t *testing.T) {
	for value, seed := range map[string]uint64{"": 7, "1000": 1007} {
		t.Setenv(testseed.Env, value)
		if got, want := testseed.Rand(7, 1).Uint64(), rand.NewPCG(seed, 1).Uint64(); got != want {
			t.Errorf("with %q, seed 7 yields %d, want %d as seed %d does", value, got, want, seed)
		}
	}
}

func TestInvalidOffsetIsNotIgnored(t *testing.T) {
	t.Setenv(testseed.Env, "new")
	defer func() {
		if recover() == nil {
			t.Error("Offset did not panic")
		}
	}()
	testseed.Offset()
}
