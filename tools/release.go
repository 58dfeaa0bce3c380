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

// The commits of the releases v0.1.0 to v0.6.0.
const (
	FirstRelease  = "cb03df21836f41b5f8e042e185e3ae211e0b11f9"
	SecondRelease = "94d13260b4a5eb752d7c7dca1a6de9c3084e7852"
	ThirdRelease  = "29518cdb64fcf4cf124d2a00d621a1f6563a52d2"
	FourthRelease = "f31da9342cf7c1bf363764371725af9f918fcd04"
	FifthRelease  = "0c21f0caf482b3ebaa70acc8db655bdda936d538"
	sixthRelease  = "fd72242c327ea7fd2f6121ecad386b6253af3ed3"
)

// The commit and the version of the most recent release, which is the only one that tests build.
const (
	LatestRelease = "66709c967909cc2d5d069242b2326ddb9316ced8"
	LatestVersion = "v0.7.0"
)

// Releases returns the commits of all releases, oldest first.
func Releases() []string {
	return []string{FirstRelease, SecondRelease, ThirdRelease, FourthRelease, FifthRelease, sixthRelease, LatestRelease}
}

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
