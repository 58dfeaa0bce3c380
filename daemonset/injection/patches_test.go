package injection_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/fingerpost/fingerpost/daemonset/injection"
)

func TestComponentsAreWhatTheCodeWrites(t *testing.T) {
	policies, err := injection.Policies(injection.Options{})
	if err != nil {
		t.Fatal(err)
	}
	patches, err := injection.Patches(injection.Options{})
	if err != nil {
		t.Fatal(err)
	}
	chart, err := injection.ChartFiles()
	if err != nil {
		t.Fatal(err)
	}
	check := func(dir, name string, want []byte) {
		if got, err := os.ReadFile(filepath.Join("..", "components", dir, name)); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s/%s is not up to date, run go generate ./daemonset/injection/... (%v)", dir, name, err)
		}
	}
	check("injection/policies", "policy.yaml", policies)
	for name, text := range chart {
		check("../chart", name, text)
	}
	for name, text := range patches {
		check("injection-patches", name, text)
	}
}
