package tlsclients

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"time"

	"github.com/fingerpost/fingerpost/internal/statedir"
)

// saveInterval is how often the file is written if there are new ones.
const saveInterval = 5 * time.Second

// remembered is an accepted token in the file. Its hash tells nothing about the token.
type remembered struct {
	Hash    string    `json:"sha256"`
	Pod     string    `json:"pod"` // UID
	Expires time.Time `json:"expires"`
}

func decodeTokens(data []byte) ([]remembered, error) {
	return statedir.DecodeJSON[[]remembered](data, 0)
}

// restore reads the tokens that the last agent of the node had accepted, so that clients reconnect although the
// controller is away.
func (t *tokens) restore(dir string) {
	t.file = statedir.New(dir, statedir.ClientTokens, decodeTokens, t.log)
	list, err := t.file.Load()
	if err != nil {
		t.log.Warn("accepted tokens cannot be read; the controller checks them again", "error", err)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range list[:min(len(list), maxChecked)] {
		if hash, err := hex.DecodeString(r.Hash); err == nil && len(hash) == sha256.Size && r.Pod != "" {
			t.checked[[sha256.Size]byte(hash)] = checked{uid: r.Pod, expires: r.Expires}
		}
	}
}

// keep saves new tokens until ctx ends.
func (t *tokens) keep(ctx context.Context) {
	if t.file == nil {
		return
	}
	statedir.SavePeriodically(ctx, saveInterval, t.accepted.Load, t.save, func(err error) {
		t.log.Warn("accepted tokens are not stored; after a restart the controller checks them again", "error", err)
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
