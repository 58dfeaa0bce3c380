//go:build integration

package calls_test

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// kind is the key that calls are counted under.
type kind struct {
	Caller string // the workload
	Callee string // the revision; empty: no pod was chosen
	Method string
	Status string
}

// newKind returns the kind of a reported call. The last attempt of a refused call may go to the ClusterIP, and then has
// no pod.
func newKind(caller, callee, method, status string) kind {
	if method == "shop.v1.Gone/other" {
		callee = ""
	}
	return kind{caller, callee, method, status}
}

func (k kind) String() string {
	return fmt.Sprintf("%s calls %s of %q: %s", k.Caller, k.Method, k.Callee, k.Status)
}

// expected counts the calls that a test has made, as their callers saw them end.
type expected struct {
	ignore string // a workload whose reported calls are not compared

	// mu guards the calls.
	mu    sync.Mutex
	total int
	calls map[kind]uint64
}

func newExpected() *expected { return &expected{calls: map[kind]uint64{}} }

func (x *expected) add(k kind) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.total++
	x.calls[k]++
}

func (x *expected) made() int {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.total
}

// differences lists the counts that differ from the expected ones.
func (x *expected) differences(got map[kind]uint64) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	var lines []string
	for k := range got {
		if x.calls[k] != got[k] && k.Caller != x.ignore {
			lines = append(lines, fmt.Sprintf("%v: %d are reported, %d were made", k, got[k], x.calls[k]))
		}
	}
	for k := range x.calls {
		if _, ok := got[k]; !ok {
			lines = append(lines, fmt.Sprintf("%v: none is reported, %d were made", k, x.calls[k]))
		}
	}
	if len(lines) == 0 {
		return nil
	}
	slices.Sort(lines)
	return fmt.Errorf("%d of %d kinds of calls differ:\n%s", len(lines), len(x.calls), strings.Join(lines, "\n"))
}

// readReport returns the agent's response to /calls.
func readReport(a *testbed.Agent) (r callstats.Report, err error) {
	code, text, err := a.Get("/calls")
	if err != nil {
		return r, err
	}
	var all []callstats.Report
	if err := json.Unmarshal([]byte(text), &all); code != 200 || err != nil || len(all) != 1 {
		return r, fmt.Errorf("/calls: %d, %w: %s", code, err, text)
	}
	return all[0], nil
}

// countReported sums the totals of a report.
func countReported(r callstats.Report) map[kind]uint64 {
	counts := map[kind]uint64{}
	for _, row := range r.Rows {
		for _, o := range row.Outcomes {
			if o.Total > 0 {
				counts[newKind(row.Caller.String(), row.Callee.Revision, row.Method, o.Status)] += o.Total
			}
		}
	}
	return counts
}

var (
	sampleLine = regexp.MustCompile(`(?m)^(grpc_client_calls_total|http_client_requests_total)\{(.*)\} (\S+)$`)
	labelPair  = regexp.MustCompile(`(\w+)="((?:[^"\\]|\\.)*)"`)
)

// countMetrics sums the counters of /metrics.
func countMetrics(a *testbed.Agent) (map[kind]uint64, error) {
	_, text, err := a.Get("/metrics")
	if err != nil {
		return nil, err
	}
	counts := map[kind]uint64{}
	for _, line := range sampleLine.FindAllStringSubmatch(text, -1) {
		labels := map[string]string{}
		for _, pair := range labelPair.FindAllStringSubmatch(line[2], -1) {
			labels[pair[1]] = pair[2]
		}
		var n float64
		if _, err := fmt.Sscan(line[3], &n); err != nil {
			return nil, fmt.Errorf("%s: %w", line[0], err)
		}
		// Labels omit the workload kind. All workloads in these tests are Deployments.
		k := newKind(labels["source_workload_namespace"]+"/Deployment/"+labels["source_workload"], labels["destination_revision"], labels["grpc_method"], labels["grpc_status"])
		if line[1] == "http_client_requests_total" {
			k.Method, k.Status = callstats.MethodHTTP, "HTTP "+labels["http_response_status_code"]
		}
		if n > 0 {
			counts[k] += uint64(n)
		}
	}
	return counts, nil
}

// waitReported waits until the agent has reported all calls, and checks that /calls and /metrics have exactly these
// calls once everything that the sidecars sent meanwhile was read. last makes a call of each caller.
func (x *expected) waitReported(t *testing.T, a *testbed.Agent, last func()) callstats.Report {
	t.Helper()
	var r callstats.Report
	wait := func() {
		t.Helper()
		rig.Eventually(t, testbed.Timeout, func() (err error) {
			if r, err = readReport(a); err != nil {
				return err
			}
			return x.differences(countReported(r))
		})
	}
	wait()
	// Double counting could pass through the right total, so check again after one more call per sidecar.
	last()
	wait()
	counts, err := countMetrics(a)
	if err == nil {
		err = x.differences(counts)
	}
	if err != nil {
		t.Errorf("/metrics: %v", err)
	}
	return r
}
