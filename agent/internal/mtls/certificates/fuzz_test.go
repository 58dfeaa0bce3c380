package certificates

import (
	"encoding/json"
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// FuzzHeldVersion checks that the certificate version from a sidecar authenticates nothing, and yields times that the
// status of the node can show.
func FuzzHeldVersion(f *testing.F) {
	for _, version := range []string{
		"", "placeholder", "1700000000000-1700086400000", "2-1", "0-9223372036854775807", "-9223372036854775808-1",
	} {
		f.Add(version)
	}
	issuer := NewIssuer(nil, slog.New(slog.DiscardHandler), prometheus.NewRegistry())
	f.Fuzz(func(t *testing.T, version string) {
		rotator := issuer.NewRotator("shop/web", "uid", "token", 1)
		rotator.SetHeld(version)
		s := rotator.State()
		if s.Certificate != nil || s.Running != (version != "") || !s.Expires.IsZero() && !s.Issued.Before(s.Expires) {
			t.Errorf("invalid state %+v", s)
		}
		if _, err := json.Marshal([]time.Time{s.Issued, s.Expires}); err != nil {
			t.Errorf("the status cannot be served: %v", err)
		}
	})
}
