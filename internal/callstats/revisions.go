package callstats

import (
	"cmp"
	"fmt"
	"math"
	"slices"
)

const (
	// A revision is reported as worse only if all three thresholds are met: the probability that its share of the
	// failures is due to chance is at most maxChance; it has a minimum number of failures, because one incident often
	// fails several calls; and it fails at least worseFactor times as often as the other revisions.
	maxChance   = 1e-6
	minFailures = 10
	worseFactor = 2
)

// WorseRevision is a revision whose failure rate is significantly higher than the rest of its workload's.
type WorseRevision struct {
	Workload Party // Revision is not set
	Revision string
	// Failed is the revision's failure rate in the last minute. Others is the rate that the other revisions would have
	// had for the same mix of calls.
	Failed, Others float64
}

// String returns a one-line description.
func (w WorseRevision) String() string {
	return fmt.Sprintf("%s: revision %s failed %.3g%% of its calls in the last minute; other revisions failed %.3g%% of comparable calls",
		w.Workload, w.Revision, 100*w.Failed, 100*w.Others)
}

// WorseRevisions returns the revisions with significantly more failures than the rest of their workload, sorted by
// workload. It compares only calls with the same caller and method, because a new revision may receive a different mix
// of calls. Small samples never produce a result, and [Rejections] and [VerdictCanceled] are ignored.
func WorseRevisions(reports []Report) []WorseRevision {
	type kind struct {
		caller          Party
		service, method string
	}
	isIgnored := func(o Outcome) bool { return o.IsRejected() || o.Verdict() == VerdictCanceled }
	calls := map[Party]map[kind]map[string]*Sum{} // by workload, kind and revision
	for i := range reports {
		for j := range reports[i].Rows {
			r := &reports[i].Rows[j]
			if r.Callee.Revision == "" {
				continue
			}
			workload := Party{Namespace: r.Callee.Namespace, Workload: r.Callee.Workload}
			k := kind{Party{Namespace: r.Caller.Namespace, Workload: r.Caller.Workload}, r.Service, r.Method}
			if calls[workload] == nil {
				calls[workload] = map[kind]map[string]*Sum{}
			}
			if calls[workload][k] == nil {
				calls[workload][k] = map[string]*Sum{}
			}
			if calls[workload][k][r.Callee.Revision] == nil {
				calls[workload][k][r.Callee.Revision] = &Sum{}
			}
			calls[workload][k][r.Callee.Revision].Add(&Row{Outcomes: slices.DeleteFunc(slices.Clone(r.Outcomes), isIgnored)})
		}
	}
	var worse []WorseRevision
	for workload, kinds := range calls {
		comparisons := map[string]*comparison{}
		for _, revisions := range kinds {
			all := Sum{}
			for _, s := range revisions {
				all.Minute += s.Minute
				all.Failed += s.Failed
			}
			for name, s := range revisions {
				if comparisons[name] == nil {
					comparisons[name] = &comparison{}
				}
				comparisons[name].add(s, &all)
			}
		}
		for name, c := range comparisons {
			if failed, others, ok := c.isWorse(); ok {
				worse = append(worse, WorseRevision{workload, name, failed, others})
			}
		}
	}
	slices.SortFunc(worse, func(a, b WorseRevision) int {
		return cmp.Or(cmp.Compare(a.Workload.String(), b.Workload.String()), cmp.Compare(a.Revision, b.Revision))
	})
	return worse
}

// comparison accumulates a revision's calls, and the failures to expect if all revisions were equally reliable.
type comparison struct {
	calls, failed      float64 // for this revision
	allFailed          float64 // for all revisions
	expected           float64 // failures of this revision if failures were distributed in proportion to calls
	failedByOthersRate float64 // failures of this revision at the other revisions' failure rate
}

// add accumulates the calls of one caller and method. It skips calls that only one side of the comparison received.
func (c *comparison) add(revision, all *Sum) {
	calls, failed, allCalls, allFailed := float64(revision.Minute), float64(revision.Failed), float64(all.Minute), float64(all.Failed)
	if calls == 0 || calls == allCalls {
		return
	}
	c.calls += calls
	c.failed += failed
	c.allFailed += allFailed
	c.expected += allFailed * calls / allCalls
	c.failedByOthersRate += calls * (allFailed - failed) / (allCalls - calls)
}

// isWorse tests the null hypothesis that all revisions are equally reliable, in which case each failure hits a revision
// with a probability equal to its share of the calls. Hoeffding's inequality bounds the probability of the observed
// count. The bound holds for any sample size, and for sampling without replacement.
func (c *comparison) isWorse() (failed, others float64, ok bool) {
	if c.failed < minFailures || c.failed < worseFactor*c.failedByOthersRate || c.failed <= c.expected {
		return 0, 0, false
	}
	got, fair := c.failed/c.allFailed, c.expected/c.allFailed
	exponent := got * math.Log(got/fair)
	if got < 1 {
		exponent += (1 - got) * math.Log((1-got)/(1-fair))
	}
	return c.failed / c.calls, c.failedByOthersRate / c.calls, math.Exp(-c.allFailed*exponent) <= maxChance
}
