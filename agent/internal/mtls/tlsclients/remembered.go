package tlsclients

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"time"

	"github.com/fingerpost/fingerpost/internal/host/statedir"
)

// saveInterval is how often newly accepted tokens are saved.
const saveInterval = 5 * time.Second

// remembered is an accepted token in the state file. Only its hash is stored.
type remembered struct {
	Hash    string    `json:"sha256"`
	Pod     string    `json:"pod"` // UID
	Expires time.Time `json:"expires"`
}

func decodeTokens(data []byte) ([]remembered, error) {
	return statedir.DecodeJSON[[]remembered](data, 0)
}

// restore loads the tokens that the node's previous agent accepted, so that clients can reconnect while the controller
// is down.
func (t *tokens) restore(dir string) {
	t.file = statedir.New(dir, statedir.ClientTokens, decodeTokens, t.log)
	list, err := t.file.Load()
	if err != nil {
		t.log.Warn("failed to load accepted tokens; the controller will verify them again", "error", err)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range list[:min(len(list), maxChecked)] {
		if hash, err := hex.DecodeString(r.Hash); err == nil && len(hash) == sha256.Size && r.Pod != "" {
			t.checked[[sha256.Size]byte(hash)] = checked{uid: r.Pod, expires: r.Expires}
		}
	}
}

// keep saves new tokens until ctx is canceled.
func (t *tokens) keep(ctx context.Context) {
	if t.file == nil {
		return
	}
	statedir.SavePeriodically(ctx, saveInterval, t.accepted.Load, t.save, func(err error) {
		t.log.Warn("failed to save accepted tokens; the controller will verify them again after a restart", "error", err)
	})
}

// save writes the accepted tokens that have not expired.
func (t *tokens) save() error {
	list, now := []remembered{}, time.Now()
	t.mu.Lock()
	for hash, c := range t.checked {
		if c.uid != "" && now.Before(c.expires) {
			list = append(list, remembered{hex.EncodeToString(hash[:]), c.uid, c.expires})
		}
	}
	t.mu.Unlock()
	data, err := json.Marshal(list)
	if err != nil {
		return err
	}
	return t.file.Write(data)
}
