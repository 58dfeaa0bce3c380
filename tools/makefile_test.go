package tools_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

func TestLinuxTargetsStopImmediatelyOnMacOS(t *testing.T) {
	program, bin := rig.Program(t, "make"), t.TempDir()
	if err := os.WriteFile(filepath.Join(bin, "uname"), []byte("#!/bin/sh\necho Darwin"), 0o755); err != nil {
		t.Fatal(err)
	}
	for target, stops := range map[string]bool{"demo": true, "test": true, "test-short": true, "build": false} {
		cmd := exec.Command(program, "--dry-run", "-C", "..", target, "VERSION=v1", "GO=compiler")
		cmd.Env = []string{"PATH=" + bin + ":" + os.Getenv("PATH")}
		out, err := cmd.CombinedOutput()
		if (err != nil) != stops || strings.Contains(string(out), "development container") != stops ||
			strings.Contains(string(out), "compiler ") == stops {
			t.Errorf("make %s: %v\n%s", target, err, out)
		}
	}
}
