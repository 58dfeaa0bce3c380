package detection

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"time"

	"github.com/fingerpost/fingerpost/internal/statedir"
)

const (
	fileVersion = 1
	// saveInterval is the time between saves. A port that is lost comes back from a peer, or is detected again.
	saveInterval = 5 * time.Second
)

type savedPorts struct {
	Version int    `json:"version"`
	Ports   []Port `json:"ports"`
}

func newFile(dir string, log *slog.Logger) *statedir.File[savedPorts] {
	return statedir.New(dir, statedir.DetectedPorts, func(data []byte) (saved savedPorts, err error) {
		switch err = json.Unmarshal(data, &saved); {
		case saved.Version > fileVersion:
			err = &statedir.VersionError{Found: saved.Version, Supported: fileVersion}
		case err == nil && saved.Version != fileVersion:
			err = errors.New("invalid version")
		}
		return saved, err
	}, log)
}

// Load adds what an earlier agent saved in the state directory, if dir is not empty.
func (ps *Ports) Load(dir string) error {
	saved, err := newFile(dir, nil).Load()
	for _, p := range saved.Ports {
		ps.Add(p)
	}
	return err
}

// Keep periodically saves changes to the state directory, and saves once more when ctx is canceled.
func (ps *Ports) Keep(ctx context.Context, dir string, log *slog.Logger) {
	version := func() uint64 {
		ps.mu.Lock()
		defer ps.mu.Unlock()
		return ps.version
	}
	save := func() error {
		ports, _ := ps.list(func(entry) bool { return true })
		data, err := json.Marshal(savedPorts{Version: fileVersion, Ports: ports})
		if err != nil {
			return err
		}
		return newFile(dir, log).Write(data)
	}
	statedir.SavePeriodically(ctx, saveInterval, version, save, func(err error) {
		log.Warn("failed to save the detected ports", "error", err)
	})
}
