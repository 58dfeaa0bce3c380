package source_test

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestArchitecturePageListsTheInternalDirectories(t *testing.T) {
	page, err := os.ReadFile("../../docs/internals/architecture.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{"internal", "agent/internal"} {
		_, table, _ := strings.Cut(string(page), "| In `"+dir+"` |")
		table, _, _ = strings.Cut(table, "\n\n")
		var listed, existing []string
		for _, cell := range regexp.MustCompile("(?m)^\\| (`[^|]*) \\|").FindAllStringSubmatch(table, -1) {
			listed = append(listed, strings.Split(strings.ReplaceAll(cell[1], "`", ""), ", ")...)
		}
		entries, err := os.ReadDir("../../" + dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range entries {
			existing = append(existing, e.Name())
		}
		slices.Sort(listed)
		if !slices.Equal(listed, existing) {
			t.Errorf("the page lists %v in %s, which has %v", listed, dir, existing)
		}
	}
}
