// Package keptpods stores the pods that open connections keep while their Service has no endpoints, so that those
// connections survive a restart of the agent.
package keptpods

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/host/statedir"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/resources"
)

const (
	fileVersion = 1
	// saveInterval applies to Services without endpoints, and readyInterval to the pods of the others.
	saveInterval  = time.Second
	readyInterval = 15 * time.Second
)

type savedFile struct {
	Version      int                          `json:"version"`
	Destinations []resources.SavedDestination `json:"keptPods"`
}

func newFile(dir string, log *slog.Logger) *statedir.File[savedFile] {
	return statedir.New(dir, statedir.KeptPods, decodeFile, log)
}

func decodeFile(data []byte) (savedFile, error) {
	saved, err := statedir.DecodeJSON[savedFile](data, fileVersion)
	if err != nil {
		return savedFile{}, err
	}
	if saved.Destinations == nil { // other state files have the same version
		return savedFile{}, errors.New("the file has no destinations")
	}
	isInvalid := func(p endpoints.SavedPod) bool { return !p.Addr.IsValid() }
	for _, d := range saved.Destinations {
		if slices.ContainsFunc(d.Pods, isInvalid) {
			return savedFile{}, errors.New("a pod has an invalid address")
		}
	}
	return saved, nil
}

// Load gives the compiler the pods that an earlier agent saved in the state directory, if there are any.
func Load(c *resources.Compiler, dir string) error {
	saved, err := newFile(dir, nil).Load()
	c.RestoreKeptPods(saved.Destinations)
	return err
}

// Keep periodically saves changes to the state directory, and saves once more when ctx is canceled.
func Keep(ctx context.Context, c *resources.Compiler, dir string, log *slog.Logger) {
	var ofReady uint64
	var countedAt time.Time
	version := func() uint64 {
		changes := c.KeptChanges()
		if changes.OfReady != ofReady && (time.Since(countedAt) >= readyInterval || ctx.Err() != nil) {
			ofReady = changes.OfReady
			countedAt = time.Now()
		}
		return ofReady + changes.OfUnready
	}
	file := newFile(dir, log)
	save := func() error {
		data, err := json.Marshal(savedFile{Version: fileVersion, Destinations: c.SaveKeptPods()})
		if err != nil {
			return err
		}
		return file.Write(data)
	}
	statedir.SavePeriodically(ctx, saveInterval, version, save, func(err error) {
		log.Warn("failed to save the pods that open connections keep", "error", err)
	})
}
