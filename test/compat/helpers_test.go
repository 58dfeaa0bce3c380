//go:build integration

package compat_test

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"
)

const (
	module  = "github.com/fingerpost/fingerpost"
	root    = "../.."
	timeout = 30 * time.Second
)

// output runs a command and returns its standard output. An error includes everything that the command printed.
func output(t *testing.T, program string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s%s", cmd, err, out, stderr.String())
	}
	return strings.TrimSpace(string(out)), err
}

func mustOutput(t *testing.T, program string, args ...string) string {
	t.Helper()
	out, err := output(t, program, args...)
	must(t, err)
	return out
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
