package balance

import "fmt"

const (
	// A result is as good as another if its p99 is at most p99Margin times as high, and at most failureMargin points
	// more of its calls fail.
	p99Margin, failureMargin = 1.1, 0.5
)

// shortfall returns by how much a result is worse than another, where 1 is the margin. The p99 of an algorithm that
// fails clearly more calls is no standard: its failed calls leave the other pods idle.
func (r result) shortfall(other result) float64 {
	failures := (r.failed - other.failed) / failureMargin
	if failures < -1 {
		return 0
	}
	return max(failures, (r.p99/other.p99-1)/(p99Margin-1))
}

// best returns the baseline with the lowest p99 among those with about the fewest failures.
func (b baselines) best() (best result) {
	fewest := min(b.roundRobin.failed, b.leastRequest().failed, b.peakEWMA().failed)
	for _, r := range []result{b.roundRobin, b.leastRequest(), b.peakEWMA()} {
		if r.failed <= fewest+failureMargin && (best.p99 == 0 || r.p99 < best.p99) {
			best = r
		}
	}
	return best
}

func (r result) String() string { return fmt.Sprintf("%.0f ms %.1f%%", r.p99, r.failed) }

// outcome is a contest without its simulation.
type outcome struct {
	scenario
	own result
	baselines
	lowestShare    float64 // see [simulation.lowestFinalShare]
	brokenPromise  string
	withoutReports result // of proxyless clients
}

func (o outcome) String() string {
	control := ""
	if o.proxyless > 0 {
		control = fmt.Sprint("; without reports ", o.withoutReports)
	}
	return fmt.Sprintf("%v: %v; round robin %v; lowest share %.2f %s", o.scenario, o.own, o.roundRobin, o.lowestShare, o.brokenPromise) + control
}
