package tlsclients

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/fingerpost/fingerpost/internal/host/statedir"
	"github.com/fingerpost/fingerpost/internal/testing/statedirtest"
)

func TestUnreadableTokensAreNeverOverwritten(t *testing.T) {
	statedirtest.Component{
		Name:  statedir.ClientTokens,
		Valid: statedirtest.Sample(t, "94d13260", statedir.ClientTokens),
		Newer: []byte(`{"version":2,"tokens":[]}`),
		Start: func(_ *testing.T, dir string) func() {
			f := newFixture()
			f.restore(dir)
			return func() { _ = f.save() }
		},
	}.Run(t)
}

func TestReleasedTokensAreLoadedAndSavedUnchanged(t *testing.T) {
	statedirtest.AtSampleTime(t, func(t *testing.T) {
		sample, f := statedirtest.Sample(t, "94d13260", statedir.ClientTokens), newFixture()
		dir := statedirtest.DirWith(t, statedir.ClientTokens, sample)
		f.restore(dir)
		if err := f.save(); err != nil {
			t.Fatal(err)
		}
		if saved, err := os.ReadFile(filepath.Join(dir, "client-tokens.json")); err != nil || !bytes.Equal(saved, sample) {
			t.Errorf("saved %s, %v; want %s", saved, err, sample)
		}
	})
}

func TestNextAgentAcceptsSavedTokensWhileTheControllerIsDown(t *testing.T) {
	for name, end := range map[string]func(stop context.CancelFunc){
		"after a shutdown": func(stop context.CancelFunc) { stop() },
		"after a crash":    func(context.CancelFunc) { time.Sleep(saveInterval) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir, first, next := t.TempDir(), newFixture(), newFixture()
				first.restore(dir)
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				go first.keep(ctx)
				accepted, refused := token("web", node, time.Hour), token("web", node, 2*time.Hour)
				first.expect(t, accepted, codes.OK, "")
				first.controller.err = errRefused
				first.expect(t, refused, codes.Unauthenticated, "")
				end(stop)
				synctest.Wait()

				next.controller.err = errDown
				next.restore(dir)
				next.expect(t, accepted, codes.OK, "")
				next.expect(t, refused, codes.Unavailable, "failed to verify the token")
				if saved, _ := os.ReadFile(filepath.Join(dir, "client-tokens.json")); bytes.Contains(saved, []byte(accepted)) {
					t.Error("the file contains the token itself")
				}
			})
		})
	}
}
