package callhistory

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/fingerpost/fingerpost/internal/host/statedir"
	"github.com/fingerpost/fingerpost/internal/testing/statedirtest"
)

func TestUnreadableHistoryIsNeverOverwritten(t *testing.T) {
	valid := statedirtest.Sample(t, "94d13260", statedir.CallHistory)
	statedirtest.Component{
		Name:  statedir.CallHistory,
		Valid: valid,
		Newer: bytes.Replace(valid, []byte("version 1"), []byte("version 2"), 1),
		Start: func(_ *testing.T, dir string) func() {
			h := New()
			_ = h.Load(dir)
			return func() { keep(h, dir) }
		},
	}.Run(t)
}

func TestReleasedHistoryIsLoadedAndSavedUnchanged(t *testing.T) {
	statedirtest.EachSample(t, statedir.CallHistory, func(t *testing.T, sample []byte) {
		h := New()
		if err := h.Load(statedirtest.DirWith(t, statedir.CallHistory, sample)); err != nil {
			t.Fatal(err)
		}
		if uses := h.All("").Uses; len(uses) != 1 || uses[0].Method != "shop.v1.Cart/Say" {
			t.Errorf("loaded %+v", uses)
		}
		dir := t.TempDir()
		keep(h, dir)
		if saved, err := os.ReadFile(filepath.Join(dir, "call-history")); err != nil || !bytes.Equal(saved, sample) {
			t.Errorf("saved %q, %v; want %q", saved, err, sample)
		}
	})
}
