package tools

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// The commit and the version of the most recent release, which is the only one that tests build.
const (
	LatestRelease = "66709c967909cc2d5d069242b2326ddb9316ced8"
	LatestVersion = "v0.7.0"
)

// ErrNotInHistory indicates that the clone lacks a commit.
var ErrNotInHistory = errors.New("not in the history of this clone (git fetch --unshallow fetches it)")

// Release returns the path of a fingerpost binary built from a commit of the repository that contains the working
// directory. The first call builds the binary, and may download modules. Concurrent calls are safe.
func Release(ctx context.Context, commit string) (string, error) {
	cache, err := Dir()
	if err != nil {
		return "", err
	}
	path := filepath.Join(cache, "release-"+commit, "fingerpost")
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}
	if exec.CommandContext(ctx, "git", "cat-file", "-e", commit+"^{commit}").Run() != nil {
		return "", fmt.Errorf("release %.7s is %w", commit, ErrNotInHistory)
	}
	if err := buildRelease(ctx, commit, path); err != nil {
		return "", fmt.Errorf("build release %.7s: %w", commit, err)
	}
	return path, nil
}

func buildRelease(ctx context.Context, commit, path string) error {
	root, err := exec.CommandContext(ctx, "git", "rev-parse", "--show-toplevel").Output()
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	source, err := os.MkdirTemp(filepath.Dir(path), "new-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(source) }()
	for _, args := range [][]string{
		{"git", "-C", strings.TrimSpace(string(root)), "archive", "--output", filepath.Join(source, "source.tar"), commit},
		{"tar", "-xf", "source.tar"},
		{"go", "build", "-trimpath", "-buildvcs=false", "-tags=grpcnotrace", "-o", "fingerpost", "./cmd/fingerpost"},
	} {
		cmd := exec.CommandContext(ctx, args[0], args[1:]...)
		cmd.Dir, cmd.Env = source, append(os.Environ(), "CGO_ENABLED=0")
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w\n%s", cmd, err, out)
		}
	}
	return os.Rename(filepath.Join(source, "fingerpost"), path)
}
