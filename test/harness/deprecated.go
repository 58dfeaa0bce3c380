package harness

import (
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

// Eventually calls f until it returns nil, and fails the test with f's last
// error if that does not happen within the timeout.
//
// Deprecated: Use [rig.Eventually].
func Eventually(t testing.TB, timeout time.Duration, f func() error) {
	t.Helper()
	rig.Eventually(t, timeout, f)
}
