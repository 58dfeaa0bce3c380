package limits_test

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/agent/internal/problems/limits"
	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/host/statedir"
	"github.com/fingerpost/fingerpost/internal/testing/statedirtest"
)

// A field that Load ignores would be missing from the saved file.
func TestReleasedVerdictsAreLoadedAndSavedWhole(t *testing.T) {
	statedirtest.EachSample(t, statedir.RefusedObjects, func(t *testing.T, sample []byte) {
		book := budget.NewBook(budget.Scale{})
		if err := limits.Load(book, statedirtest.DirWith(t, statedir.RefusedObjects, sample)); err != nil {
			t.Fatal(err)
		}
		got := book.Verdicts()[budget.ServiceRoutes.Name]["bank bank/api"]
		if want := []string{"GRPCRoute/api-12", "GRPCRoute/api-13"}; !slices.Equal(got, want) {
			t.Errorf("loaded %v, want %v", got, want)
		}

		book.Open()
		dir := t.TempDir()
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		limits.Keep(ctx, book, dir, slog.New(slog.DiscardHandler))
		saved, err := os.ReadFile(filepath.Join(dir, string(statedir.RefusedObjects)))
		if err != nil || !bytes.Equal(saved, sample) {
			t.Errorf("saved %s, %v; want %s", saved, err, sample)
		}
	})
}
