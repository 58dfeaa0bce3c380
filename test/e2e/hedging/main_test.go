//go:build integration

// Package hedging_test tests hedging and status retries with real sidecars.
package hedging_test

import (
	"testing"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }
