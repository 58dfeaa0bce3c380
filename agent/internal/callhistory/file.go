package callhistory

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/internal/host/statedir"
)

const (
	// fileVersion appears in the file's header line, which is followed by a HistoryResponse with all entries.
	fileVersion = 1
	fileHeader  = "fingerpost call history, version %d\n"

	// saveInterval is the time between saves. Entries lost in a crash are recovered from peers.
	saveInterval = 10 * time.Minute
)

func newFile(dir string, log *slog.Logger) *statedir.File[*peerv1.HistoryResponse] {
	return statedir.New(dir, statedir.CallHistory, decodeFile, log)
}

func decodeFile(data []byte) (*peerv1.HistoryResponse, error) {
	line, content, _ := bytes.Cut(data, []byte("\n"))
	version, saved := 0, &peerv1.HistoryResponse{}
	if _, err := fmt.Sscanf(string(line)+"\n", fileHeader, &version); err != nil {
		return nil, fmt.Errorf("invalid header: %w", err)
	}
	if version != fileVersion {
		return nil, &statedir.VersionError{Found: version, Supported: fileVersion}
	}
	return saved, proto.Unmarshal(content, saved)
}

// Load adds what an earlier agent saved in the state directory, if dir is not empty. The history remains usable after
// an error.
func (h *History) Load(dir string) error {
	saved, err := newFile(dir, nil).Load()
	h.merge(saved)
	return err
}

// Keep periodically saves changes to the state directory, and saves once more when ctx is canceled.
func (h *History) Keep(ctx context.Context, dir string, log *slog.Logger) {
	save := func() error { return newFile(dir, log).Update(h.encode) }
	statedir.SavePeriodically(ctx, saveInterval, h.countChanges, save, func(err error) {
		log.Warn("failed to save call history", "error", err)
	})
}

// encode writes the whole history, after merging what another agent of the node may have saved.
func (h *History) encode(w io.Writer, saved *peerv1.HistoryResponse) error {
	h.merge(saved)
	all := &peerv1.HistoryResponse{}
	h.lock()
	all.Since = int32(h.since)
	for _, c := range h.uses.callers {
		all.Workloads = append(all.Workloads, c.message())
	}
	for _, c := range h.evicted.callers {
		all.Evicted = append(all.Evicted, c.message())
	}
	h.mu.Unlock()
	data, err := proto.MarshalOptions{}.MarshalAppend(fmt.Appendf(nil, fileHeader, fileVersion), all)
	if err == nil {
		_, err = w.Write(data)
	}
	return err
}

func (h *History) countChanges() uint64 {
	h.lock()
	defer h.mu.Unlock()
	return h.sinceChanges + h.uses.changes + h.evicted.changes
}
