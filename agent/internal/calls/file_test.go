package calls

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/host/statedir"
	"github.com/fingerpost/fingerpost/internal/testing/statedirtest"
)

func TestUnreadableTotalsAreNeverOverwritten(t *testing.T) {
	valid := statedirtest.Sample(t, "94d13260", statedir.Calls)
	statedirtest.Component{
		Name:  statedir.Calls,
		Valid: valid,
		Newer: bytes.Replace(valid, []byte(`"version":1`), []byte(`"version":2`), 1),
		Start: func(t *testing.T, dir string) func() {
			f := newStateFile(dir, slog.New(slog.DiscardHandler))
			s, _ := f.open(DefaultSeries, time.Now(), true)
			t.Cleanup(f.unlock)
			return func() { _ = f.write(s.Close(time.Now())) }
		},
	}.Run(t)
}

func TestReleasedTotalsAreLoadedAndSavedUnchanged(t *testing.T) {
	statedirtest.EachSample(t, statedir.Calls, func(t *testing.T, sample []byte) {
		var header struct{ Saved time.Time }
		if err := json.Unmarshal(sample, &header); err != nil {
			t.Fatal(err)
		}
		dir := statedirtest.DirWith(t, statedir.Calls, sample)
		f := newStateFile(dir, slog.New(slog.DiscardHandler))
		s, err := f.open(DefaultSeries, header.Saved, false)
		if err != nil {
			t.Fatal(err)
		}
		defer f.unlock()
		if err := f.write(s.Close(header.Saved)); err != nil {
			t.Fatal(err)
		}
		saved, err := os.ReadFile(filepath.Join(dir, "calls.json"))
		if err != nil {
			t.Fatal(err)
		}
		var got, want any
		if json.Unmarshal(saved, &got) != nil || json.Unmarshal(sample, &want) != nil ||
			!reflect.DeepEqual(sortObjects(got), sortObjects(want)) {
			t.Errorf("saved\n%s\nwant\n%s", saved, sample)
		}
	})
}

// sortObjects sorts the lists of objects in decoded JSON, which are in map iteration order.
func sortObjects(v any) any {
	switch v := v.(type) {
	case map[string]any:
		for _, field := range v {
			sortObjects(field)
		}
	case []any:
		for _, item := range v {
			if _, ok := sortObjects(item).(map[string]any); !ok {
				return v
			}
		}
		slices.SortFunc(v, func(a, b any) int { return strings.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
	}
	return v
}
