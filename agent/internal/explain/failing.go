//go:build linux

package explain

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/format"
)

// leadWithFailures moves failures to the front of the verdict, so that it never opens with "OK" while calls fail. It
// must run once, after redaction.
func (e *Explanation) leadWithFailures() { e.Verdict = plain(VerdictPrefix(e.Failing)) + e.Verdict }

// summarizeFailedSum returns the failure summary for call metrics, or "" if no call failed in the last minute. which
// optionally qualifies the calls, as in "to this workload".
func summarizeFailedSum(s *callstats.Sum, which string) string {
	if s.Failed == 0 {
		return ""
	}
	var statuses []string
	for _, o := range s.Outcomes {
		if o.Minute > 0 && o.IsFailure() {
			statuses = append(statuses, callstats.QualifiedStatus(o.Status, o.Why()))
		}
	}
	return failureSummary(fmt.Sprintf("%d of %s", s.Failed, format.Plural(int(s.Minute), "call")), which, statuses)
}

// summarizeFailedCalls returns the failure summary for individual failed calls, or "" if there are none. complete is
// false if more calls may have failed.
func summarizeFailedCalls(calls []callstats.Call, complete bool, which string) string {
	if len(calls) == 0 {
		return ""
	}
	var statuses []string
	for i := range calls {
		statuses = append(statuses, callstats.QualifiedStatus(calls[i].Status, calls[i].Why()))
	}
	count := format.Plural(len(calls), "call")
	if !complete {
		count = "at least " + count
	}
	return failureSummary(count, which, statuses)
}

func failureSummary(count, which string, statuses []string) string {
	slices.Sort(statuses)
	return fmt.Sprintf("%s in the last minute failed with %s",
		strings.TrimSpace(count+" "+which), strings.Join(slices.Compact(statuses), " or "))
}

// addTargetFailures sets Failing if the call is predicted to succeed and the caller has reported no failures, but
// part of the destination is failing.
func (c *call) addTargetFailures() {
	if c.Failing != "" || c.Code != codeOK {
		return
	}
	var others []callstats.Call
	complete := true
	if c.failures != nil {
		complete = c.failures.complete
		seen := map[string]bool{} // several backends of a route may share an endpoint
		for _, ep := range c.Endpoints {
			if !seen[ep.Address] {
				seen[ep.Address] = true
				others = append(others, c.failures.byAddress[ep.Address]...)
			}
		}
	}
	// The rejection of another caller or method says nothing about this call, unless the cause is overload.
	others = slices.DeleteFunc(others, func(c callstats.Call) bool {
		return c.IsRejected() && c.Why().Code != callstats.ReasonShed
	})
	c.Failing = cmp.Or(c.partialFailure, summarizeFailedCalls(others, complete, "to the same endpoints"))
	c.isTargetFailing = c.Failing != ""
}
