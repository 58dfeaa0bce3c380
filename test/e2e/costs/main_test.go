//go:build integration

// These tests measure sidecars and agents for test/bench and make profile-sidecar, which set their flags. Without
// flags, the tests only check that their setups work.
package costs_test

import (
	"testing"

	"github.com/fingerpost/fingerpost/test/e2e/internal/mtlsfixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m, callerRole) }

const (
	cartService = mtlsfixture.CartService
	grpcPort    = 50051
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
