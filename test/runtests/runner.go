package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/fingerpost/fingerpost/tools"
)

// runner builds test binaries, and runs them as one queue of shards.
type runner struct {
	race, all  bool
	raceAgents bool
	gate       gate   // nil selects all tests
	seed       uint64 // see [testseed.Offset]
	dir        string // temporary, for the binaries
	keepIn     string // if set, the test binaries are kept in this directory instead
	results    *results
	buildCPU   time.Duration // written only by build
}

func (r *runner) fingerpost() string { return filepath.Join(r.dir, "fingerpost") }
func (r *runner) raceAgent() string  { return filepath.Join(r.dir, "race", "fingerpost") }
func (r *runner) test2json() string  { return filepath.Join(r.dir, "test2json") }

// prepare provides what the tests cannot download, since their network namespaces have no access to the module proxy.
func (r *runner) prepare(ctx context.Context) error {
	fmt.Println("Building fingerpost.")
	for _, args := range [][]string{{"mod", "download"}, {"build", "-o", r.fingerpost(), module + "cmd/fingerpost"}} {
		if err := compiler(ctx, "go", args...).Run(); err != nil {
			return fmt.Errorf("go %s: %w", args[0], err)
		}
	}
	if r.raceAgents {
		cmd := compiler(ctx, "go", "build", "-race", "-o", r.raceAgent(), module+"cmd/fingerpost")
		cmd.Env = append(cmd.Env, "CGO_ENABLED=1")
		if err := cmd.Run(); err != nil {
			return fmt.Errorf("go build -race: %w", err)
		}
	}
	if r.all {
		if _, err := tools.Release(ctx, tools.LatestRelease); err != nil {
			return err
		}
	}
	return nil
}

// run runs the packages in their order, and records failures in r.results. It returns an error if it was interrupted
// or could not start.
func (r *runner) run(ctx context.Context, packages []testPackage) error {
	if err := compiler(ctx, "go", "build", "-o", r.test2json(), "cmd/test2json").Run(); err != nil {
		return fmt.Errorf("build test2json: %w", err)
	}
	built := r.startBuild(ctx, packages)

	// Tests mostly wait for other processes, so more shards run than there are CPUs. With many more, the tests that
	// generate load miss their deadlines.
	var running errgroup.Group
	running.SetLimit(2 * runtime.GOMAXPROCS(0))
	for binary := range built {
		shards := r.shardsOf(ctx, binary)
		var finished atomic.Int64
		for _, s := range shards {
			running.Go(func() error {
				r.runShard(ctx, s)
				if finished.Add(1) == int64(len(shards)) && r.keepIn == "" {
					_ = os.Remove(binary.file)
				}
				return ctx.Err()
			})
		}
		if binary.isAlone {
			_ = running.Wait() // the next Wait returns the same error
		}
	}
	return cmp.Or(running.Wait(), ctx.Err())
}
