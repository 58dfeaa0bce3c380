package manifest_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/cluster/manifest"
)

// withAliases returns an object with n aliases of a string.
func withAliases(size, n int) string {
	return fmt.Sprintf("kind: A\nx: &long %s\nz: [%s]\n", strings.Repeat("x", size), strings.Repeat("*long, ", n))
}

func TestAliasesCountByBytes(t *testing.T) {
	nested := "kind: A\na0: &a0 x\n"
	for i := range 80 {
		nested += fmt.Sprintf("a%d: &a%[1]d [*a%d, *a%[2]d]\n", i+1, i)
	}
	for name, files := range map[string][]string{
		"one document":      {withAliases(1<<20, 900)},
		"several documents": {strings.Repeat(withAliases(1<<10, 1<<12)+"---\n", 9)},
		"several files":     {withAliases(1<<10, 1<<10), withAliases(1<<20, 31)},
		"comments":          {"kind: A\nx: &m\n  a: b # " + strings.Repeat("x", 1<<20) + "\nz: [" + strings.Repeat("*m, ", 40) + "]"},
		"indentation":       {"kind: A\nx: &m |\n" + strings.Repeat(" a\n", 1<<16) + "z:\n" + strings.Repeat("- ", 900) + "*m"},
		"nested":            {nested},
		"merge keys":        {"kind: A\nx: &m {a: " + strings.Repeat("x", 1<<20) + "}\nz: [" + strings.Repeat("{<<: *m}, ", 40) + "]"},
	} {
		var s manifest.Snapshot
		var err error
		for _, file := range files {
			err = s.Add("file", []byte(file))
		}
		if err == nil || !strings.Contains(err.Error(), "YAML aliases expand to more than 32 MiB") {
			t.Errorf("%s: %v", name, err)
		}
	}
	var s manifest.Snapshot
	if err := s.Add("file", []byte(withAliases(1<<10, 1000))); err != nil {
		t.Error(err)
	}
}
