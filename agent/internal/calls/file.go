package calls

import (
	"encoding/json"
	"errors"
	"log/slog"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/ledger"
	"github.com/fingerpost/fingerpost/internal/host/statedir"
)

// stateFile is the state file. It is not safe for concurrent use: see Receiver.file.
type stateFile struct {
	*statedir.File[*ledger.Saved]
	unlock func() // set while this agent is counting
	failed bool   // the last write failed
}

func newStateFile(dir string, log *slog.Logger) *stateFile {
	decode := func(data []byte) (*ledger.Saved, error) {
		saved, err := statedir.DecodeJSON[ledger.Saved](data, ledger.StateVersion)
		if err == nil && saved.Since.IsZero() && saved.Saved.IsZero() {
			err = errors.New("the file has no call totals")
		}
		return &saved, err
	}
	return &stateFile{File: statedir.New(dir, statedir.Calls, decode, log)}
}

// open acquires the lock and returns the state that the previous agent saved. It returns nil while another agent holds
// the lock, unless force is set. An error means that the saved state was lost.
func (f *stateFile) open(limit int, now time.Time, force bool) (*ledger.Ledger, error) {
	// Other errors are problems with the directory, which Load and Write report.
	unlock, err := f.TryOwn()
	if errors.Is(err, statedir.ErrLocked) && !force {
		return nil, nil
	}
	f.unlock = unlock
	saved, err := f.Load()
	if saved == nil {
		return ledger.New(limit, now), err
	}
	return saved.Restore(limit, now), nil
}

func (f *stateFile) write(s *ledger.Saved) error {
	if f.File == nil {
		return nil
	}
	data, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return f.Write(data)
}
