package main

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/testing/testcgroup"
	"github.com/fingerpost/fingerpost/tools"
)

const (
	// batchSize is the number of binaries per go command, each of which first loads all dependencies.
	batchSize = 6
	// maxWaitingBinaries bounds the disk space: a binary has up to 100 MB.
	maxWaitingBinaries = 48
)

// testBinary is the compiled tests of a package.
type testBinary struct {
	testPackage
	file string
}

// startBuild returns a channel with the binaries of the packages. Those of the gate are few enough to be built before the
// first test starts. All others are built beside the tests.
func (r *runner) startBuild(ctx context.Context, packages []testPackage) <-chan testBinary {
	if r.gate != nil {
		built := make(chan testBinary, len(packages))
		r.build(ctx, packages, built)
		return built
	}
	built := make(chan testBinary, maxWaitingBinaries)
	go r.build(ctx, packages, built)
	return built
}

// build sends a binary for each package, or records a failure. It closes the channel at the end.
func (r *runner) build(ctx context.Context, packages []testPackage, built chan<- testBinary) {
	defer close(built)
	for len(packages) > 0 {
		var batch []testPackage
		batch, packages = r.nextBatch(packages)
		dir := cmp.Or(r.keptDir(batch[0]), filepath.Join(r.dir, strconv.Itoa(len(packages))))
		err := r.compile(ctx, dir, batch)
		if ctx.Err() != nil {
			return
		}
		for _, p := range batch {
			file := filepath.Join(dir, path.Base(p.path)+".test")
			// After an error, a file may be left from an earlier run.
			if err != nil && (len(batch) == 1 || r.compile(ctx, dir, []testPackage{p}) != nil) {
				r.results.end(p.path, "fail", "build failed: "+err.Error())
				continue
			}
			built <- testBinary{p, file}
		}
	}
}

// compile writes the binaries of a batch, unless they are up to date. Beside the second tier it uses only the time in which
// tests wait. The first tier hardly waits, and other load would starve its builds.
func (r *runner) compile(ctx context.Context, dir string, batch []testPackage) error {
	// The linters run go vet.
	command := []string{"go", "test", "-c", r.tags(), "-vet=off", "-ldflags=-s -w", "-o", dir + "/"}
	if r.all && r.gate == nil {
		group, err := testcgroup.New(testcgroup.Idle)
		if err != nil {
			return err
		}
		defer func() { warn(group.Remove()) }()
		command = group.Wrap(command...)
	}
	cmd := compiler(ctx, command[0], command[1:]...)
	if batch[0].race {
		cmd.Args, cmd.Env = append(cmd.Args, "-race"), append(cmd.Env, "CGO_ENABLED=1")
	}
	for _, p := range batch {
		cmd.Args = append(cmd.Args, p.path)
	}
	err := cmd.Run()
	if cmd.ProcessState != nil {
		r.buildCPU += cpuTime(cmd.ProcessState)
	}
	return err
}

// keptDir returns the directory in which a package's binary is kept for the next run, or "".
func (r *runner) keptDir(p testPackage) string {
	if r.keepIn == "" {
		return ""
	}
	return filepath.Join(r.keepIn, path.Dir(strings.TrimPrefix(p.path, module)))
}

// nextBatch returns the first packages that one go command can build: they have the same flags and different names.
func (r *runner) nextBatch(packages []testPackage) (batch, rest []testPackage) {
	for _, p := range packages {
		sameName := func(q testPackage) bool { return path.Base(q.path) == path.Base(p.path) }
		sameFlags := p.race == packages[0].race && r.keptDir(p) == r.keptDir(packages[0])
		if len(batch) < batchSize && sameFlags && !slices.ContainsFunc(batch, sameName) {
			batch = append(batch, p)
		} else {
			rest = append(rest, p)
		}
	}
	return batch, rest
}

// compiler returns a command that runs the Go compiler.
func compiler(ctx context.Context, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Env, cmd.Stderr = append(os.Environ(), tools.CompilerEnv()...), os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	return cmd
}

// cpuTime includes the children that the process waited for.
func cpuTime(p *os.ProcessState) time.Duration { return p.UserTime() + p.SystemTime() }
