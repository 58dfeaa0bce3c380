//go:build kind

package e2e_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/daemonset/e2e/internal/traffic"
)

// checkBalanced checks that the agents converge, and that each caller gives each pod of cart at least half of an even
// share of its calls.
func checkBalanced(t *testing.T) {
	t.Helper()
	since := time.Now()
	waitConsistent(t)
	checkBalancedSince(t, callers, since)
}

// checkBalancedSince checks the shares of the calls that the pods with a label have made since a time. All nodes share the
// machine, so a server can stall, and callers then rightly avoid it for about ten seconds. An uneven sample is therefore
// repeated if its caller has measured a stall.
func checkBalancedSince(t *testing.T, label string, since time.Time) {
	t.Helper()
	const maxSamples = 4
	servers := names(t, "app=cart")
	for caller := range names(t, label) {
		for sample, start := 1, since; ; sample, start = sample+1, time.Now() {
			answers := sampleCart(t, caller, start)
			t.Logf("%s: %v", caller, answers)
			if isBalanced(answers, servers) {
				break
			}
			if sample == maxSamples || !hasStalled(t, caller, start) {
				weights, _ := hostProgram(t, "top", "-n", shop, "--by", "pod", "-o", "wide", "--watch=false")
				t.Errorf("the calls of %s are not balanced:\n%s%s", caller, describeTallies(t, caller, since), weights)
				break
			}
		}
	}
}

// isBalanced reports whether each server has at least half of an even share.
func isBalanced(answers map[string]int64, servers map[string]bool) bool {
	for server := range servers {
		if answers[server] < sum(answers)/int64(len(servers))/2 {
			return false
		}
	}
	return true
}

// hasStalled reports whether a caller has had a slow call that can affect its shares since a time.
func hasStalled(t *testing.T, caller string, since time.Time) bool {
	const stall, avoidance = 40 * time.Millisecond, 15 * time.Second // calls usually take 2 ms
	list, _ := tallies(t, caller, since.Add(-avoidance))
	return slices.ContainsFunc(list, func(l traffic.Line) bool { return l.Tally.Slowest >= stall })
}

// sampleCart waits until a caller has made enough calls to cart since a time, and counts them by server.
func sampleCart(t *testing.T, caller string, since time.Time) (answers map[string]int64) {
	t.Helper()
	const enough = 200 // half of an even share is then five standard deviations from the mean
	eventually(t, waitTimeout, func() error {
		list, err := tallies(t, caller, since)
		if len(list) == 0 {
			return fmt.Errorf("%s has not reported: %v", caller, err)
		}
		answers = cartAnswers(list[0].Tally, list[len(list)-1].Tally)
		if sum(answers) < enough {
			return fmt.Errorf("%s has made only %d calls", caller, sum(answers))
		}
		return nil
	})
	return answers
}

func sum(counts map[string]int64) (total int64) {
	for _, n := range counts {
		total += n
	}
	return total
}

// cartAnswers counts the calls that each cart pod served between two tallies.
func cartAnswers(from, to *traffic.Tally) map[string]int64 {
	answers := map[string]int64{}
	for target, servers := range to.Answers {
		for server, total := range servers {
			if n := total - from.Answers[target][server]; n > 0 && strings.Contains(target, cartHost) {
				answers[server] += n
			}
		}
	}
	return answers
}

// describeTallies lists a caller's shares over time, with its slowest calls.
func describeTallies(t *testing.T, caller string, since time.Time) string {
	list, err := tallies(t, caller, since)
	if err != nil {
		return err.Error() + "\n"
	}
	var text strings.Builder
	for i := 1; i < len(list); i++ {
		fmt.Fprintf(&text, "%s: %v, slowest %v\n", list[i].Time.Format(time.StampMilli),
			cartAnswers(list[i-1].Tally, list[i].Tally), list[i].Tally.Slowest.Round(time.Millisecond))
	}
	return text.String()
}
