// Runtests builds each test binary once, runs each test once, and prints the time per package and a summary.
//
//	go run ./test/runtests [-race] PACKAGE...         the first tier, for make test
//	go run ./test/runtests [-race] -all PACKAGE...    also the build tag integration, for make test-all
//	go run ./test/runtests [-race] -gate              the tests in gate.txt, for make test-gate
//
// It writes the events to bin/test.json in the format of go test -json, and the line "N passed, N failed, N skipped" to
// bin/test-summary.txt. Run it from the root of the repository.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/fingerpost/fingerpost/internal/testing/testcgroup"
)

const (
	logFile     = "bin/test.json"
	summaryFile = "bin/test-summary.txt"
	// binariesDir keeps the binaries of the first tier, which take as long to link as to run. Those of both tiers would
	// take too much space.
	binariesDir = "bin/tests"
)

func main() {
	r := &runner{}
	flag.BoolVar(&r.race, "race", false, "use the race detector for packages that run the product's code in-process")
	flag.BoolVar(&r.all, "all", false, "run both tiers")
	flag.BoolVar(&r.raceAgents, "race-agents", false, "use the race detector for the agents of end-to-end tests")
	flag.BoolFunc("gate", "run only the tests in "+gateFile, r.useGate)
	flag.Func("seed", "add this `number` to the seeds of generated tests, or a random one for \"new\"", r.setSeed)
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	err := run(ctx, r, flag.Args())
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "runtests:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, r *runner, patterns []string) error {
	start := time.Now()
	if r.gate != nil {
		patterns = r.gate.packages()
	}
	r.printSeed()
	packages, err := r.listPackages(ctx, patterns)
	if err != nil && !r.all {
		return fmt.Errorf("%w; make test-all runs the tests with the build tag integration", err)
	} else if err != nil {
		return err
	}
	if r.all {
		schedule(packages, recordedDurations)
		packages = isolate(packages)
	}
	if r.race {
		packages = withRace(packages)
	} else if !r.all {
		if r.keepIn, err = filepath.Abs(binariesDir); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(filepath.Dir(logFile), 0o755); err != nil {
		return err
	}
	log, err := os.Create(logFile)
	if err != nil {
		return err
	}
	defer log.Close()
	r.results = newResults(os.Stdout, log)
	if r.dir, err = os.MkdirTemp("", "fingerpost-test-"); err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(r.dir) }()
	defer func() { warn(testcgroup.RemoveAbandoned()) }() // of tests that were killed
	if err := r.prepare(ctx); err != nil {
		return err
	}
	fmt.Printf("Prepared in %v. Building and running the tests.\n", time.Since(start).Round(time.Second))
	if err := r.run(ctx, packages); err != nil {
		return err
	}

	total := r.results.totals
	r.results.printSummary(os.Stdout)
	fmt.Printf("\nFinished in %v. Building the tests took %v of CPU time.\n%v\n",
		time.Since(start).Round(time.Second), r.buildCPU.Round(time.Second), total)
	r.printSeed()
	if !r.all {
		fmt.Println("\nmake test-all adds the tests that need an API server, root, other tools or more time.")
	}
	switch {
	case total.failed > 0:
		err = errors.New("tests failed")
	case r.all && total.skipped > 0 && os.Getenv("CI") != "":
		err = errors.New("tests were skipped, which CI does not allow")
	case !r.all && total.skipped > 0:
		err = errors.New("tests were skipped: a test that the first tier cannot run needs the build tag integration")
	}
	return errors.Join(err, os.WriteFile(summaryFile, fmt.Appendln(nil, total), 0o644),
		os.WriteFile(durationsFile, r.results.durations(), 0o644))
}

// warn prints an error that does not affect the results.
func warn(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "runtests: warning:", err)
	}
}
