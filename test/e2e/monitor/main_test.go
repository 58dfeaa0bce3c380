//go:build integration

// Package monitor_test tests the chart's Prometheus rules and Grafana dashboard against a real Prometheus.
package monitor_test

import (
	"testing"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }
