// Bench runs the agent's benchmarks and writes the results as a list of {name, value, unit, baseline, ratio}. The
// baseline is measured in the same run, and a ratio above 1 is better than the baseline. -short reduces sizes and
// counts, and marks each result accordingly. If a benchmark fails, the others still run and the exit status is 1.
//
//	go run ./test/bench [-group NAME | -only PREFIX,...] [-short] [-runs N] [-real-time] [-agent BINARY] [-o bench.json]
//
// -smoke runs a sample of the benchmarks, with the latest release as the baseline of every result.
//
//	go run ./test/bench -smoke [-only PREFIX,...] [-base COMMIT | -against BINARY] [-rounds N]
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/fingerpost/fingerpost/tools"
)

// result is an element of bench.json.
type result struct {
	Name     string  `json:"name"`
	Value    float64 `json:"value"`
	Unit     string  `json:"unit"`
	Baseline float64 `json:"baseline"`
	Ratio    float64 `json:"ratio"` // 0 if there is no baseline
	Short    bool    `json:"short,omitempty"`
	// Others has the values of all alternatives that were measured, by name.
	Others map[string]float64 `json:"others,omitempty"`
	// Target describes the value that is required, if there is one. Met reports whether it was reached.
	Target string `json:"target,omitempty"`
	Met    *bool  `json:"met,omitempty"`
	// Rounds and BaselineRounds are the measurements of a smoke run. Value and Baseline are their medians.
	Rounds         []float64 `json:"rounds,omitempty"`
	BaselineRounds []float64 `json:"baseline_rounds,omitempty"`
	// Release names the baseline of a comparison with the latest release, which changes over time.
	Release string `json:"release,omitempty"`
	// Runs is the number of runs of a scenario. The values are their medians.
	Runs int `json:"runs,omitempty"`
	origin

	inTable bool // the benchmark has printed the result in a table
}

func (r result) String() string {
	text := fmt.Sprintf("%-46s %10.3f %-9s", r.Name, r.Value, r.Unit)
	if r.Ratio != 0 {
		text += fmt.Sprintf("  baseline %10.3f  ratio %8.2f", r.Baseline, r.Ratio)
	}
	if len(r.Rounds) > 0 {
		return text + r.regression()
	}
	if r.Met != nil {
		text += fmt.Sprintf("  %s: %s", map[bool]string{true: "met", false: "MISSED"}[*r.Met], r.Target)
	}
	for _, name := range slices.Sorted(maps.Keys(r.Others)) {
		text += fmt.Sprintf("  [%s %.1f]", name, r.Others[name])
	}
	return text
}

// newResult returns a result for which lower is better.
func newResult(name, unit string, value, baseline float64) result {
	return result{Name: name, Unit: unit, Value: value, Baseline: baseline, Ratio: ratio(value, baseline)}
}

// requireAtMost sets the target to a maximum factor of the baseline.
func (r *result) requireAtMost(factor float64) {
	met := r.Value <= factor*r.Baseline
	r.Target, r.Met = fmt.Sprintf("at most %.2f x baseline", factor), &met
}

// requireAtLeast sets the target to a minimum factor of the baseline.
func (r *result) requireAtLeast(factor float64) {
	met := r.Value >= factor*r.Baseline
	r.Target, r.Met = fmt.Sprintf("at least %.2f x baseline", factor), &met
}

func namesOf(results []result) (names []string) {
	for _, r := range results {
		names = append(names, r.Name)
	}
	return names
}

// ratio is above 1 if value is lower than baseline. All values below 0.01 units are treated as equal.
func ratio(value, baseline float64) float64 { return max(baseline, 0.01) / max(value, 0.01) }

// compareMedians returns a result in milliseconds.
func compareMedians(name string, values, baselines []time.Duration) result {
	return newResult(name, "ms", milliseconds(median(values)), milliseconds(median(baselines)))
}

func milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

func median(d []time.Duration) time.Duration { return quantile(d, 0.5) }

func quantile[T cmp.Ordered](values []T, q float64) (v T) {
	if len(values) == 0 {
		return v
	}
	sorted := slices.Sorted(slices.Values(values))
	return sorted[min(int(q*float64(len(sorted))), len(sorted)-1)]
}

// benchmark produces the named results.
type benchmark struct {
	names []string
	run   func(context.Context, *runner) ([]result, error)
}

// benchmarks lists the benchmarks in execution order.
var benchmarks = []benchmark{
	oneChange, propagation, flatness, start, watches, relist, sidecars, cost, tunnel, idle, redirected, greedy,
	busyNode, lease, releaseCalls, releaseStrict, releaseIdle, releaseStreams, releaseTunnel, balance, proxylessLatency, jvm, overload,
	rateLimit, scale, sizing,
}

// runner runs the benchmarks selected on the command line.
type runner struct {
	only  []string // prefixes of the selected results; empty selects all
	short bool     // smaller sizes and counts
	runs  int      // of each load balancing scenario
	began time.Time
	dir   string
	bin   string // path of the agent binary; empty until it is built
	// against is an optional agent binary that replaces the LinearCache server, or the agent with round robin, as the
	// baseline.
	against string
	rounds  int // of a smoke run
	// realTime also runs the virtual baselines of the load balancing scenarios in real time.
	realTime bool
	origin   origin
}

// wants reports whether any of the named results is selected.
func (r *runner) wants(names ...string) bool {
	if len(r.only) == 0 {
		return len(names) > 0
	}
	return slices.ContainsFunc(r.only, func(prefix string) bool {
		return len(withPrefix(names, prefix)) > 0
	})
}

func withPrefix(names []string, prefix string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !strings.HasPrefix(name, prefix) })
}

// selectResults selects results by a list of prefixes, each of which must match a result.
func (r *runner) selectResults(list string, benchmarks []benchmark) error {
	r.only = strings.Fields(strings.ReplaceAll(list, ",", " "))
	for _, prefix := range r.only {
		if !slices.ContainsFunc(benchmarks, func(b benchmark) bool { return len(withPrefix(b.names, prefix)) > 0 }) {
			return fmt.Errorf("invalid -only %q: no result name has this prefix", prefix)
		}
	}
	return nil
}

func (r *runner) progress(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "%7.1fs  %s\n", time.Since(r.began).Seconds(), fmt.Sprintf(format, args...))
}

func main() {
	r := &runner{began: time.Now()}
	only := flag.String("only", "", "run only the benchmarks whose results have one of these comma-separated `prefixes`")
	groupName := flag.String("group", "", "run only the group of benchmarks with this `name`")
	smoke := flag.Bool("smoke", false, "compare a sample of the benchmarks with another commit")
	base := flag.String("base", tools.LatestRelease, "use this `commit` as the baseline of -smoke")
	flag.IntVar(&r.rounds, "rounds", 5, "measure each binary this `number` of times with -smoke")
	flag.BoolVar(&r.short, "short", false, "use smaller sizes, for a quick estimate")
	flag.IntVar(&r.runs, "runs", 3, "run each load balancing scenario this `number` of times, or once with -short")
	flag.BoolVar(&r.realTime, "real-time", false, "also run the baselines of balance/faults/ in real time, to check their models")
	flag.StringVar(&r.bin, "agent", "", "measure this agent `binary`, such as another release, instead of building the current source")
	flag.StringVar(&r.against, "against", "", "use this agent `binary` as the baseline of -smoke, propagation/, connect/ and balance/cpu/")
	out := flag.String("o", "bench.json", "write the results to this `file`")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	var err error
	if flag.NArg() > 0 {
		if err = runChild(ctx, flag.Args()); ctx.Err() != nil {
			err = nil
		}
	} else if *smoke && *groupName != "" {
		err = errors.New("-group cannot be combined with -smoke: select results with -only")
	} else if *smoke {
		err = r.runSmoke(ctx, *only, *base, *out)
	} else if err = r.selectGroup(*groupName, *only); err == nil {
		r.origin = r.findOrigin(ctx)
		_, err = r.runAll(ctx, benchmarks, *out)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, strings.Join(append([]string{"bench"}, flag.Args()...), " ")+":", err)
		stop()
		os.Exit(1)
	}
}

// runChild is the entry point of a benchmark's subprocess. The benchmark re-executes this binary with args.
func runChild(ctx context.Context, args []string) error {
	switch {
	case args[0] == "clients" && len(args) == 1:
		return runClients(ctx, os.Stdin, os.Stdout)
	case args[0] == "bare" && len(args) == 3:
		return runBareServer(ctx, args[1], args[2])
	case args[0] == "informer" && len(args) == 2:
		return runInformer(ctx, args[1])
	case args[0] == "linear" && len(args) == 3:
		return runLinearServer(ctx, args[1], args[2])
	}
	return fmt.Errorf("unknown arguments %q", args)
}

// runAll runs the benchmarks. The error names each result that is missing.
func (r *runner) runAll(ctx context.Context, benchmarks []benchmark, out string) (results []result, err error) {
	if r.dir, err = os.MkdirTemp("", "bench"); err != nil {
		return nil, err
	}
	defer func() { _ = os.RemoveAll(r.dir) }()
	results = []result{}
	var failed []error
	for _, b := range benchmarks {
		names := slices.DeleteFunc(slices.Clone(b.names), func(name string) bool { return !r.wants(name) })
		if len(names) == 0 {
			continue
		}
		got, err := b.run(ctx, r)
		if ctx.Err() != nil {
			return results, errors.Join(append(failed, ctx.Err())...)
		}
		if err != nil {
			measured := namesOf(got)
			missing := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(measured, name) })
			err = fmt.Errorf("not measured: %s: %w", strings.Join(missing, ", "), err)
			r.progress("%v", err)
			failed = append(failed, err)
		}
		for _, name := range names {
			i := slices.IndexFunc(got, func(res result) bool { return res.Name == name })
			if i < 0 {
				continue
			}
			res := got[i]
			res.Short, res.origin = r.short, r.origin
			results = append(results, res)
			if !res.inTable {
				fmt.Println(res)
			}
		}
		raw, err := json.MarshalIndent(results, "", "  ")
		if err != nil {
			return results, err
		}
		if err := os.WriteFile(out, append(raw, '\n'), 0o644); err != nil {
			return results, err
		}
	}
	return results, errors.Join(failed...)
}
