package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/tools"
)

func TestCondaPackagesHaveThePinnedVersions(t *testing.T) {
	for name, p := range condaPackages {
		if tool, err := tools.Find(name); err != nil || "v"+strings.Split(p.spec, "=")[1] != tool.Version {
			t.Errorf("%s is pinned at %q (%v), but its package is %s", name, tool.Version, err, p.spec)
		}
	}
}

func TestToolIsBuiltFromSourceIfTheDownloadIsUnusable(t *testing.T) {
	tool, err := tools.Find("actionlint")
	if err != nil {
		t.Fatal(err)
	}
	for name, micromamba := range map[string]string{
		"unreachable":    "exit 1",
		"wrong checksum": `mkdir -p "$3/bin" && printf '#!/bin/sh\necho downloaded' >"$3/bin/actionlint"`,
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			t.Chdir(dir)
			t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
			if err := os.MkdirAll("tools/pins/actionlint/cmd/actionlint", 0o755); err != nil {
				t.Fatal(err)
			}
			for file, text := range map[string]string{
				"micromamba":                                   "#!/bin/sh\n" + micromamba,
				"tools/pins/actionlint/go.mod":                 "module github.com/rhysd/actionlint\ngo 1.26\n",
				"tools/pins/actionlint/cmd/actionlint/main.go": `package main; func main() { print("built") }`,
			} {
				if err := os.WriteFile(file, []byte(text), 0o755); err != nil {
					t.Fatal(err)
				}
			}
			t.Setenv(tools.DirEnv, filepath.Join(dir, "cache"))
			if err := install(t.Context(), tool, ""); err != nil {
				t.Fatal(err)
			}
			dst, err := tools.Path(tool.Name)
			if err != nil {
				t.Fatal(err)
			}
			if out, err := exec.Command(dst).CombinedOutput(); err != nil || string(out) != "built" {
				t.Errorf("the tool printed %q (%v), want built", out, err)
			}
		})
	}
}
