// Package golden compares the output of a test with a file. "go test PACKAGE -update" rewrites the files.
package golden

import (
	"flag"
	"os"
	"path/filepath"
	"testing"
)

var update = flag.Bool("update", false, "rewrite golden files with the actual output")

// Check fails the test if got differs from the content of the file.
func Check(t testing.TB, path, got string) {
	t.Helper()
	if *update {
		if err := os.MkdirAll(filepath.Dir(path), 0o750); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(got), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(filepath.Clean(path))
	if err != nil {
		t.Fatalf("%v; run the test with -update to create the file", err)
	}
	if got != string(want) {
		t.Errorf("output differs from %s; run the test with -update to accept it\ngot:\n%s\nwant:\n%s", path, got, want)
	}
}
