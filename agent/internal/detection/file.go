package detection

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"time"

	"github.com/fingerpost/fingerpost/internal/host/statedir"
)

const (
	fileVersion = 1
	// saveInterval is the time between saves. A port that is lost comes back from a peer, or is detected again.
	saveInterval = 5 * time.Second
)

type savedPorts struct {
	Version int `json:"version"`
	// Ports has the detections for [AllClients]. The others have their own key.
	Ports   []Detection `json:"ports"`
	Clients []Detection `json:"clients,omitempty"`
}

func newFile(dir string, log *slog.Logger) *statedir.File[savedPorts] {
	return statedir.New(dir, statedir.DetectedPorts, decodeFile, log)
}

func decodeFile(data []byte) (saved savedPorts, err error) {
	err = json.Unmarshal(data, &saved)
	// Other state files have the same version. Only this one has the key "ports", whose value can be null.
	var keys struct {
		Ports json.RawMessage `json:"ports"`
	}
	switch {
	case saved.Version > fileVersion:
		return saved, &statedir.VersionError{Found: saved.Version, Supported: fileVersion}
	case err != nil:
		return saved, err
	case saved.Version != fileVersion:
		return saved, errors.New("invalid version")
	case json.Unmarshal(data, &keys) != nil || keys.Ports == nil:
		return saved, errors.New("the file has no detected ports")
	}
	return saved, nil
}

// Load adds what an earlier agent saved in the state directory, if dir is not empty.
func (ps *Ports) Load(dir string) error {
	saved, err := newFile(dir, nil).Load()
	for _, f := range append(saved.Ports, saved.Clients...) {
		ps.Add(f)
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
		saved := savedPorts{Version: fileVersion}
		detections, _ := ps.since(0)
		for _, f := range detections {
			if f.Client == AllClients {
				saved.Ports = append(saved.Ports, f)
			} else {
				saved.Clients = append(saved.Clients, f)
			}
		}
		data, err := json.Marshal(saved)
		if err != nil {
			return err
		}
		return newFile(dir, log).Write(data)
	}
	statedir.SavePeriodically(ctx, saveInterval, version, save, func(err error) {
		log.Warn("failed to save the detected ports", "error", err)
	})
}
