package injection

import (
	"path/filepath"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/golden"
)

// TestGeneratedFiles compares the chart's admission objects and the kustomize components with the code. go generate
// runs it with -update. The files generate_*_test.go define the objects that only these files contain, so that the binary
// does not.
func TestGeneratedFiles(t *testing.T) {
	policies, err := Policies(Options{})
	if err != nil {
		t.Fatal(err)
	}
	patches, err := componentPatches(Options{})
	if err != nil {
		t.Fatal(err)
	}
	chart, err := chartFiles()
	if err != nil {
		t.Fatal(err)
	}
	for dir, files := range map[string]map[string][]byte{
		"../components/injection/policies": {"policy.yaml": policies},
		"../components/injection-patches":  patches,
		"../chart":                         chart,
	} {
		for name, text := range files {
			golden.Check(t, filepath.Join(dir, name), string(text))
		}
	}
}
