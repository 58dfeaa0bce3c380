package main

import (
	"context"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"time"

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

// build sends a binary for each package, or records a failure. With both tiers it runs at a low priority, so that it
// uses the time in which tests wait. The first tier hardly waits, and other load on the machine would starve its builds.
func (r *runner) build(ctx context.Context, packages []testPackage, built chan<- testBinary) {
	niceness := "0"
	if r.all {
		niceness = "19"
	}
	for len(packages) > 0 {
		var batch []testPackage
		batch, packages = r.nextBatch(packages)
		dir := filepath.Join(r.dir, strconv.Itoa(len(packages)))
		// The linters run go vet.
		cmd := compiler(ctx, "nice", "-n", niceness, "go", "test", "-c", r.tags(), "-vet=off", "-ldflags=-s -w", "-o", dir+"/")
		if r.usesRace(batch[0]) {
			cmd.Args, cmd.Env = append(cmd.Args, "-race"), append(cmd.Env, "CGO_ENABLED=1")
		}
		for _, p := range batch {
			cmd.Args = append(cmd.Args, p.path)
		}
		if err := cmd.Run(); ctx.Err() != nil {
			return
		} else if cmd.ProcessState == nil {
			r.results.end("go test -c", "fail", err.Error())
			return
		}
		r.buildCPU += cpuTime(cmd.ProcessState)
		for _, p := range batch {
			file := filepath.Join(dir, path.Base(p.path)+".test")
			if _, err := os.Stat(file); err != nil {
				r.results.end(p.path, "fail", "build failed")
				continue
			}
			built <- testBinary{p, file}
		}
	}
}

// nextBatch returns the first packages that one go command can build: they have the same flags and different names.
func (r *runner) nextBatch(packages []testPackage) (batch, rest []testPackage) {
	for _, p := range packages {
		sameName := func(q testPackage) bool { return path.Base(q.path) == path.Base(p.path) }
		if len(batch) < batchSize && r.usesRace(p) == r.usesRace(packages[0]) && !slices.ContainsFunc(batch, sameName) {
			batch = append(batch, p)
		} else {
			rest = append(rest, p)
		}
	}
	return batch, rest
}

func (r *runner) usesRace(p testPackage) bool {
	return r.race && !slices.ContainsFunc(withoutRace, p.matches)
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
