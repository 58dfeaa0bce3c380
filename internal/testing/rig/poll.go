package rig

import (
	"errors"
	"fmt"
	"testing"
	"time"
)

// The bounds of the pause between two attempts of [Poll].
const (
	minPause = 2 * time.Millisecond
	maxPause = 250 * time.Millisecond
)

// ErrGiveUp, wrapped by the polled function's error, ends the polling.
var ErrGiveUp = errors.New("gave up")

// Eventually calls f until it returns nil, and fails the test with f's last error if that does not happen within the
// timeout.
func Eventually(t testing.TB, timeout time.Duration, f func() error) {
	t.Helper()
	if err := Poll(timeout, f); err != nil {
		t.Fatalf("timed out after %v: %v", timeout, err)
	}
}

// Until is like [Eventually], for a condition that what describes.
func Until(t testing.TB, timeout time.Duration, what string, holds func() bool) {
	t.Helper()
	Eventually(t, timeout, func() error {
		if !holds() {
			return fmt.Errorf("waiting for: %s", what)
		}
		return nil
	})
}

// Poll calls f until it returns nil or an error with [ErrGiveUp]. It pauses for a fifth of the time that it has waited,
// so short waits end promptly and long ones use little CPU time. The last attempt starts after the timeout.
func Poll(timeout time.Duration, f func() error) error {
	for start := time.Now(); ; time.Sleep(min(max(time.Since(start)/5, minPause), maxPause)) {
		isLast := time.Since(start) >= timeout
		if err := f(); err == nil || isLast || errors.Is(err, ErrGiveUp) {
			return err
		}
	}
}
