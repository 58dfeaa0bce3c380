package certificates

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/internal/host/statedir"
	"github.com/fingerpost/fingerpost/internal/testing/statedirtest"
)

func issuerIn(dir string) *Issuer {
	i := NewIssuer(&signer{}, slog.New(slog.DiscardHandler), prometheus.NewRegistry())
	i.KeepOutageIn(dir)
	return i
}

func TestUnreadableOutageIsNeverOverwritten(t *testing.T) {
	statedirtest.Component{
		Name:  statedir.ControllerOutage,
		Valid: statedirtest.Sample(t, "94d13260", statedir.ControllerOutage),
		Newer: []byte(`{"version":2,"begin":"2026-12-25T12:10:39Z"}`),
		Start: func(_ *testing.T, dir string) func() {
			i := issuerIn(dir)
			return func() { // one outage ends, and the next begins
				i.failures = 0
				i.saveOutage()
				i.failures, i.outageBegin = outageFailures, time.Now()
				i.saveOutage()
			}
		},
	}.Run(t)
}

func TestReleasedOutageIsLoadedAndSavedUnchanged(t *testing.T) {
	statedirtest.AtSampleTime(t, func(t *testing.T) {
		sample := statedirtest.Sample(t, "94d13260", statedir.ControllerOutage)
		dir := statedirtest.DirWith(t, statedir.ControllerOutage, sample)
		i := issuerIn(dir)
		if since := i.UncertifiedSince(); !since.Equal(time.Date(2026, 12, 25, 12, 10, 39, 0, time.UTC)) {
			t.Errorf("the outage began at %v", since)
		}
		path := filepath.Join(dir, "controller-outage.json")
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
		i.saveOutage()
		if saved, err := os.ReadFile(path); err != nil || !bytes.Equal(saved, sample) {
			t.Errorf("saved %s, %v; want %s", saved, err, sample)
		}
	})
}
