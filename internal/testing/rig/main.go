// Package rig runs Envoy and other processes for tests, creates network namespaces, and waits for conditions. Unlike
// test/harness, it does not import the Kubernetes clientset, which takes minutes to compile.
package rig

import (
	"sync"
	"testing"
)

// Main is a testing.M that also stops what the tests of a process share.
type Main struct{ M *testing.M }

// Run runs the tests and returns their exit code.
func (m Main) Run() int {
	code := m.M.Run()
	shared.mu.Lock()
	defer shared.mu.Unlock()
	for _, stop := range shared.stops {
		stop()
	}
	return code
}

var shared struct {
	mu    sync.Mutex
	stops []func()
}

// AfterTests registers a function that [Main.Run] calls after the last test.
func AfterTests(stop func()) {
	shared.mu.Lock()
	defer shared.mu.Unlock()
	shared.stops = append(shared.stops, stop)
}
