//go:build integration

// Package check_test follows the advice of fingerpost check with the real Helm and kubectl. The API servers have no
// controllers or kubelets, so the tests write the status of nodes, pods and Deployments.
package check_test

import (
	"testing"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }
