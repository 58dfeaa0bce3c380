//go:build integration

// Package conformance_test runs the Gateway API mesh conformance tests without a cluster.
package conformance_test

import (
	"testing"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }
