//go:build integration

package peers_test

import (
	"testing"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }
