package headless_test

import (
	"cmp"
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/agent/internal/kernel/headless"
	"github.com/fingerpost/fingerpost/internal/host/statedir"
	"github.com/fingerpost/fingerpost/internal/testing/statedirtest"
)

// A field that Load ignores would be missing from the saved file.
func TestReleasedMembersAreLoadedAndSavedWhole(t *testing.T) {
	statedirtest.EachSample(t, statedir.HeadlessMembers, func(t *testing.T, sample []byte) {
		var ms headless.Members
		if err := ms.Load(statedirtest.DirWith(t, statedir.HeadlessMembers, sample)); err != nil {
			t.Fatal(err)
		}
		if got := ms.Departed(); len(got) != 3 {
			t.Errorf("loaded %v, want 3 members", got)
		}
		dir := t.TempDir()
		save(t, &ms, dir)
		saved, err := os.ReadFile(filepath.Join(dir, string(statedir.HeadlessMembers)))
		if err != nil {
			t.Fatal(err)
		}
		if !reflect.DeepEqual(decodeSorted(t, saved), decodeSorted(t, sample)) {
			t.Errorf("saved\n%s\nwant\n%s", saved, sample)
		}
	})
}

// decodeSorted decodes a state file, and sorts its Services, which are in map iteration order.
func decodeSorted(t *testing.T, data []byte) map[string]any {
	var file map[string]any
	if err := json.Unmarshal(data, &file); err != nil {
		t.Fatal(err)
	}
	nameOf := func(service any) string { return service.(map[string]any)["name"].(string) }
	slices.SortFunc(file["headlessServices"].([]any), func(a, b any) int { return cmp.Compare(nameOf(a), nameOf(b)) })
	return file
}
