package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/fingerpost/fingerpost/internal/tier"
	"github.com/fingerpost/fingerpost/tools"
)

// runner runs the tests of one tier.
type runner struct {
	race    bool
	dir     string // temporary, for the fingerpost binary
	log     *os.File
	results *results
	first   *results // of the first tier, while the second runs
}

func newRunner(ctx context.Context, log string, race bool) (*runner, error) {
	if err := os.MkdirAll(filepath.Dir(log), 0o755); err != nil {
		return nil, err
	}
	f, err := os.Create(log)
	if err != nil {
		return nil, err
	}
	r := &runner{race: race, log: f, results: newResults(os.Stdout, f), first: newResults(nil, nil)}
	if r.dir, err = os.MkdirTemp("", "fingerpost-test-"); err == nil {
		// Some tests read files of modules, in a network namespace without access to the module proxy.
		err = compile(ctx, false, "mod", "download")
	}
	if err == nil {
		fmt.Println("Building fingerpost.")
		err = compile(ctx, false, "build", "-o", r.binary(), module+"cmd/fingerpost")
	}
	if err != nil {
		r.close()
		return nil, err
	}
	return r, nil
}

func (r *runner) binary() string { return filepath.Join(r.dir, "fingerpost") }

func (r *runner) close() {
	_ = r.log.Close()
	_ = os.RemoveAll(r.dir)
}

// runFirst runs the first tier of the packages that match the patterns.
func (r *runner) runFirst(ctx context.Context, patterns []string) error {
	packages, err := listPackages(ctx, patterns)
	if err != nil {
		return err
	}
	packages = slices.DeleteFunc(packages, func(pkg string) bool {
		reason := deferralOf(pkg)
		if reason != "" {
			r.results.add(event{Action: "output", Package: pkg, Output: tier.Marker + reason + "\n"})
			r.results.add(event{Action: "skip", Package: pkg})
		}
		return reason != ""
	})
	endToEnd, others := splitEndToEnd(packages)
	r.precompile(ctx, endToEnd, others)
	// Tests mostly wait for other processes, so more packages run than there are CPUs. The slowest start first.
	test := func(race bool, packages []string) error {
		if len(packages) == 0 {
			return nil
		}
		return r.test(ctx, "1", race, append([]string{"-p", strconv.Itoa(runtime.GOMAXPROCS(0) + 2)}, packages...))
	}
	if !r.race {
		return test(false, slices.Concat(endToEnd, others))
	}
	return errors.Join(test(false, endToEnd), test(true, others))
}

// runSecond runs what the first tier deferred. Each package needs its own go test, for its own -run.
func (r *runner) runSecond(ctx context.Context) error {
	log, err := os.Open(firstLog)
	if err != nil {
		return fmt.Errorf("run make test first: %w", err)
	}
	defer log.Close()
	if err := r.first.read(log); err != nil {
		return err
	}
	// The tests cannot build the earlier releases, since their network namespace has no access to the module proxy.
	for _, commit := range []string{tools.FirstRelease, tools.SecondRelease} {
		if _, err := tools.Release(ctx, commit); errors.Is(err, tools.ErrNotInHistory) {
			fmt.Println("Not tested:", err)
		} else if err != nil {
			return err
		}
	}
	tests := r.first.deferredTests()
	endToEnd, others := splitEndToEnd(slices.Sorted(maps.Keys(tests)))
	r.precompile(ctx, endToEnd, others)
	var running errgroup.Group
	running.SetLimit(runtime.GOMAXPROCS(0) + 1)
	for _, pkg := range slices.Concat(endToEnd, others) {
		args := []string{pkg}
		if names := tests[pkg]; !slices.Contains(names, "") {
			args = append(args, "-run", "^("+strings.Join(names, "|")+")$")
		}
		running.Go(func() error { return r.test(ctx, "2", r.race && !isEndToEnd(pkg), args) })
	}
	err = running.Wait()
	r.results.requireAll(r.first.deferred)
	return err
}

// precompile compiles the tests without linking them, so that the compiler does not compete with running tests.
func (r *runner) precompile(ctx context.Context, endToEnd, others []string) {
	fmt.Println("Compiling the tests.")
	for i, packages := range [][]string{endToEnd, others} {
		if len(packages) > 0 {
			// go test reports what does not compile.
			_ = compile(ctx, r.race && i == 1, "list", append([]string{"-e", "-export", "-test", "-f", `{{""}}`}, packages...)...)
		}
	}
}

// test runs go test. The linters run go vet.
func (r *runner) test(ctx context.Context, level string, race bool, args []string) error {
	if race {
		// Some tests run the go command. With cgo it would compile every dependency once more.
		args = append([]string{"-exec", "env CGO_ENABLED=0"}, args...)
	}
	cmd := goCommand(ctx, race, "test", append([]string{"-json", "-count=1", "-vet=off", "-timeout=30m"}, args...)...)
	cmd.Env = append(cmd.Env, tier.Env+"="+level, tools.FingerpostEnv+"="+r.binary(), "FINGERPOST_REQUIRE_TOOLS=1",
		"KUBECONFIG="+filepath.Join(r.dir, "no-kubeconfig")) // no test may reach the user's cluster
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	if err := errors.Join(r.results.read(out), cmd.Wait()); err != nil {
		return fmt.Errorf("go test: %w", err)
	}
	return nil
}

// compile runs a go command that only compiles.
func compile(ctx context.Context, race bool, verb string, args ...string) error {
	cmd := goCommand(ctx, race, verb, args...)
	cmd.Env = append(cmd.Env, tools.CompilerEnv()...)
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("go %s: %w", verb, err)
	}
	return nil
}

func goCommand(ctx context.Context, race bool, verb string, args ...string) *exec.Cmd {
	env := os.Environ()
	if race {
		args, env = append([]string{"-race"}, args...), append(env, "CGO_ENABLED=1")
	}
	cmd := exec.CommandContext(ctx, "go", append([]string{verb}, args...)...)
	cmd.Env, cmd.Stderr = env, os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	return cmd
}
