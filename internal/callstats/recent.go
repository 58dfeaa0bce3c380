package callstats

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	// MaxRecent is the maximum number of calls in a /calls/recent response. The newest calls are kept.
	MaxRecent = 500
	// DefaultSince is the default of [RecentQuery.Since].
	DefaultSince = 5 * time.Minute
	// MaxAge is how long agents keep individual calls.
	MaxAge = 15 * time.Minute
)

// RecentQuery is the query of /calls/recent. An empty field matches all calls.
type RecentQuery struct {
	Since  time.Duration // maximum age, measured from the end of the call
	Failed bool          // only calls that failed
	// Namespace matches the namespace of the caller or the callee.
	Namespace string
	// Pod (NAMESPACE/NAME) and Workload (NAMESPACE/KIND/NAME or NAMESPACE/NAME) match the caller or the callee.
	Pod, Workload string
	// Service matches a gRPC service (pkg.Service) or a Kubernetes Service (NAMESPACE/NAME).
	Service string
	Method  string // pkg.Service/Method, or only Method
	// Tap lists pods (NAMESPACE/NAME) whose sidecars temporarily report every call, not only failed calls.
	Tap []string
}

// ParseRecentQuery parses URL query parameters.
func ParseRecentQuery(values url.Values) (q RecentQuery, err error) {
	q = RecentQuery{
		Since: DefaultSince, Namespace: values.Get("namespace"), Pod: values.Get("pod"), Workload: values.Get("workload"),
		Service: values.Get("service"), Method: strings.TrimPrefix(values.Get("method"), "/"), Tap: values["tap"],
	}
	if text := values.Get("since"); text != "" {
		if q.Since, err = time.ParseDuration(text); err != nil || q.Since <= 0 {
			return q, fmt.Errorf("invalid since=%q: must be a positive duration such as 30s or 2m", text)
		}
	}
	if text := values.Get("failed"); text != "" {
		if q.Failed, err = strconv.ParseBool(text); err != nil {
			return q, fmt.Errorf("invalid failed=%q: must be true or false", text)
		}
	}
	return q, nil
}

// Values is the inverse of [ParseRecentQuery].
func (q *RecentQuery) Values() url.Values {
	values := url.Values{}
	for name, value := range map[string]string{"namespace": q.Namespace, "pod": q.Pod, "workload": q.Workload, "service": q.Service, "method": q.Method} {
		if value != "" {
			values.Set(name, value)
		}
	}
	if q.Since > 0 {
		values.Set("since", q.Since.String())
	}
	if q.Failed {
		values.Set("failed", "true")
	}
	if len(q.Tap) > 0 {
		values["tap"] = q.Tap
	}
	return values
}

// Matches reports whether a call matches the query. It ignores Since.
func (q *RecentQuery) Matches(c *Call) bool {
	return (!q.Failed || c.Failed()) &&
		(q.Namespace == "" || c.Caller.Namespace == q.Namespace || c.Callee.Namespace == q.Namespace) &&
		(q.Pod == "" || c.Caller.isPod(q.Pod) || c.Callee.isPod(q.Pod)) &&
		(q.Workload == "" || c.Caller.isWorkload(q.Workload) || c.Callee.isWorkload(q.Workload)) &&
		(q.Service == "" || c.Service == q.Service || strings.HasPrefix(c.Method, q.Service+"/")) &&
		(q.Method == "" || c.Method == q.Method || !strings.Contains(q.Method, "/") && strings.HasSuffix(c.Method, "/"+q.Method))
}

func (p *Party) isPod(name string) bool { return p.Pod != "" && p.Namespace+"/"+p.Pod == name }

// isWorkload accepts NAMESPACE/KIND/NAME and NAMESPACE/NAME.
func (p *Party) isWorkload(name string) bool {
	_, short, _ := strings.Cut(p.Workload, "/")
	return p.Workload != "" && (p.String() == name || p.Stored().String() == name || p.Namespace+"/"+short == name)
}

// End returns when the call ended.
func (c *Call) End() time.Time { return c.Time.Add(time.Duration(c.Seconds * float64(time.Second))) }

// LastRecent sorts calls by end time, oldest first, and returns the last [MaxRecent] calls.
func LastRecent(calls []Call) []Call {
	calls = SortByEnd(calls)
	return calls[max(0, len(calls)-MaxRecent):]
}

// SortByEnd sorts calls in place by end time, oldest first, and returns them.
func SortByEnd(calls []Call) []Call {
	slices.SortStableFunc(calls, func(a, b Call) int {
		return cmp.Or(a.End().Compare(b.End()), cmp.Compare(a.Agent, b.Agent), cmp.Compare(a.ID, b.ID))
	})
	return calls
}

// MissedDeadline reports whether the call failed at its caller's deadline. A server can also return that status earlier.
func (c *Call) MissedDeadline() bool {
	isTimeout := c.Status == StatusDeadlineExceeded && c.Why().Code != ReasonRouteTimeout && c.IsFailure()
	return isTimeout && HasReachedDeadline(seconds(c.Seconds), seconds(c.Deadline))
}

// HasReachedDeadline reports whether a call that a sidecar has timed lasted until its timeout, which may be 0 for none.
func HasReachedDeadline(duration, timeout time.Duration) bool {
	// The caller's clock starts before the sidecar's: by a few milliseconds, or much more on a busy node.
	tolerance := max(5*time.Millisecond, min(timeout/4, 500*time.Millisecond))
	return timeout > 0 && duration >= timeout-tolerance
}

func seconds(n float64) time.Duration { return time.Duration(n * float64(time.Second)) }
