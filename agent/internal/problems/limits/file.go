package limits

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"time"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/host/statedir"
)

const (
	fileVersion  = 1
	saveInterval = time.Second
)

type savedVerdicts struct {
	Version int             `json:"version"`
	Refused budget.Verdicts `json:"refused"`
}

func newFile(dir string, log *slog.Logger) *statedir.File[savedVerdicts] {
	return statedir.New(dir, statedir.RefusedObjects, decodeFile, log)
}

func decodeFile(data []byte) (saved savedVerdicts, err error) {
	err = json.Unmarshal(data, &saved)
	switch {
	case saved.Version > fileVersion:
		return saved, &statedir.VersionError{Found: saved.Version, Supported: fileVersion}
	case err != nil:
		return saved, err
	case saved.Version != fileVersion:
		return saved, errors.New("invalid version")
	case saved.Refused == nil: // other state files have the same version
		return saved, errors.New("the file has no refused objects")
	}
	return saved, nil
}

// Load restores the verdicts that an earlier agent saved in the state directory, if dir is not empty.
func Load(book *budget.Book, dir string) error {
	saved, err := newFile(dir, nil).Load()
	book.Restore(saved.Refused)
	return err
}

// Keep periodically saves changed verdicts to the state directory, and saves once more when ctx is canceled. The file
// exists only while a namespace needs more than a budget.
func Keep(ctx context.Context, book *budget.Book, dir string, log *slog.Logger) {
	save := func() error {
		saved := savedVerdicts{Version: fileVersion, Refused: book.Verdicts()}
		if len(saved.Refused) == 0 {
			return newFile(dir, log).Delete()
		}
		data, err := json.Marshal(saved)
		if err != nil {
			return err
		}
		return newFile(dir, log).Write(data)
	}
	statedir.SavePeriodically(ctx, saveInterval, book.Changes, save, func(err error) {
		log.Warn("failed to save which objects exceed a budget", "error", err)
	})
}
