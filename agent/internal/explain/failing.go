//go:build linux

package explain

import (
	"fmt"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

// leadWithFailures moves failures to the front of the verdict, so that it never opens with "OK" while calls fail. It
// must run once, after redaction.
func (e *Explanation) leadWithFailures() { e.Verdict = plain(VerdictPrefix(e.Failing)) + e.Verdict }

// summarizeFailedSum returns the failure summary for call metrics, or "" unless the calls are failing. which
// optionally qualifies the calls, as in "to this workload".
func summarizeFailedSum(s *callstats.Sum, which string) string {
	if !s.IsFailing() {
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

// summarizeFailedCalls returns the failure summary for individual failed calls. complete is false if more calls may
// have failed.
func summarizeFailedCalls(calls []callstats.Call, complete bool, which string) string {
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

// isPodFailing reports whether the failed calls to one pod, or to an address without a pod, make it a failing one.
func (e *Explainer) isPodFailing(report *callstats.Report, failed []callstats.Call, complete bool) bool {
	if len(failed) == 0 {
		return false
	}
	callee := failed[0].Callee
	sum := sumRows(report, func(r *callstats.Row) bool {
		isSameRevision := r.Callee.Namespace == callee.Namespace && r.Callee.Revision == callee.Revision
		return isSameRevision && (callee.Revision != "" || r.Service == failed[0].Service)
	})
	pods := 1
	if revision := e.Store.Revision(callee.Namespace, callee.Revision); revision != nil {
		pods = len(e.Store.OfOwner(revision.Key))
	}
	return sum.IsPodFailing(len(failed), pods, complete)
}

// partialFailure is the prediction that a call fails at some, but not all, of its endpoints or backends.
type partialFailure struct {
	summary string
	share   float64 // of all calls, from 0 to 1
}

// addTargetFailures sets Failing if the call is predicted to succeed and the caller's calls are not failing, but part
// of the destination is.
func (c *call) addTargetFailures() {
	if c.Failing != "" || c.Code != codeOK {
		return
	}
	var observed uint64
	if c.Reported != nil {
		observed = c.Reported.Calls
	}
	// Retries can hide a bad endpoint. After enough calls, the caller's own results override the prediction.
	isRefuted := callstats.AreFailing(uint64(c.partialFailure.share*float64(observed)), observed)
	switch {
	case c.isDowngraded:
		c.Failing = "mTLS fails at every endpoint, so calls fall back to plaintext"
	case callstats.IsFailingShare(c.partialFailure.share) && !isRefuted:
		c.Failing = c.partialFailure.summary
	case observed == 0:
		c.Failing = c.summarizeFailingEndpoints()
	}
	c.isTargetFailing = c.Failing != ""
}

// summarizeFailingEndpoints returns the failure summary for other calls to the endpoints, or "" if none is failing.
func (c *call) summarizeFailingEndpoints() string {
	if c.failures == nil {
		return ""
	}
	var others []callstats.Call
	seen := map[string]bool{} // several backends of a route may share an endpoint
	for _, ep := range c.Endpoints {
		// The rejection of another caller or method says nothing about this call, unless the cause is overload.
		failed := slices.DeleteFunc(slices.Clone(c.failures.byAddress[ep.Address]), func(c callstats.Call) bool {
			return c.IsRejected() && c.Why().Code != callstats.ReasonShed
		})
		if !seen[ep.Address] && c.isPodFailing(c.reportedRows(), failed, c.failures.complete) {
			others = append(others, failed...)
		}
		seen[ep.Address] = true
	}
	if len(others) == 0 {
		return ""
	}
	return summarizeFailedCalls(others, c.failures.complete, "to the same endpoints")
}
