//go:build integration

package daemonset_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/fingerpost/fingerpost/test/harness"
)

// helm upgrade --reuse-values replaces the chart's values.yaml with the stored one, so a chain of such upgrades keeps
// the values.yaml of the first installation. testdata/stored-values has the file of each release, without comments.
func TestStoredValuesOfEveryReleaseRenderTheCurrentDefaults(t *testing.T) {
	samples, err := filepath.Glob("testdata/stored-values/*.yaml")
	if err != nil || len(samples) == 0 {
		t.Fatalf("found no samples: %v", err)
	}
	want := renderWithDefaults(t, "chart/values.yaml")
	for _, sample := range samples {
		if renderWithDefaults(t, sample) != want {
			t.Errorf("%s renders other objects: add the new defaults to chart/files/added-values.yaml", sample)
		}
	}
}

// renderWithDefaults renders a copy of the chart whose values.yaml is the given file.
func renderWithDefaults(t *testing.T, file string) string {
	t.Helper()
	chart := t.TempDir()
	must(t, os.CopyFS(chart, os.DirFS("chart")))
	values, err := os.ReadFile(file)
	must(t, err)
	must(t, os.WriteFile(filepath.Join(chart, "values.yaml"), values, 0o600))
	// Some releases have other defaults for the last two values, and stored values keep them.
	const settings = "platform=kind,controller.enabled=true,hooks.uninstallCheck=true"
	out, err := exec.CommandContext(t.Context(), harness.Tool(t, "helm"), "template", "fingerpost", chart,
		"--kube-version=1.37", "--set="+settings).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", file, err, out)
	}
	return string(out)
}
