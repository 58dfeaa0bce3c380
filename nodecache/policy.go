package nodecache

import (
	"fmt"
	"strings"
	"time"
)

// Policy is what a workload asks of calls to it. A zero field asks for nothing. A Policy is
// immutable; the pods of an owner share one.
type Policy struct {
	// RetryOn has the conditions on which a call is retried, by Envoy's names, sorted, with
	// commas.
	RetryOn string
	// Retries is the most retries of a call; NoRetries means none.
	Retries   uint32
	NoRetries bool
	// RetryBudget is the share of retries in all calls in progress, in percent.
	RetryBudget uint32
	// MaxRequests is the most calls in progress from each client.
	MaxRequests    uint32
	ConnectTimeout time.Duration
	// Keepalive is the time between HTTP/2 pings on a connection.
	Keepalive time.Duration
	// OutlierFailures is the number of consecutive connection failures after which an endpoint
	// is ejected for a while; NoOutliers turns that off.
	OutlierFailures uint32
	NoOutliers      bool
	// WaitForReady is how long a call waits for the first ready pod; 0: it does not wait.
	WaitForReady time.Duration
}

// WithWaitForReady returns the policy with another WaitForReady, nil if it then asks for
// nothing. The policy can be nil.
func (p *Policy) WithWaitForReady(wait time.Duration) *Policy {
	if p == nil {
		p = &Policy{}
	}
	if p.WaitForReady == wait && wait > 0 {
		return p
	}
	q := *p
	if q.WaitForReady = wait; q == (Policy{}) {
		return nil
	}
	return &q
}

// SetsRetries reports whether the policy says when or how often a call is retried.
func (p *Policy) SetsRetries() bool {
	return p != nil && (p.RetryOn != "" || p.Retries > 0 || p.NoRetries)
}

// Equal reports whether two policies are the same. Both can be nil.
func (p *Policy) Equal(q *Policy) bool { return p == q || p != nil && q != nil && *p == *q }

// String has the words of the annotations.
func (p *Policy) String() string {
	if p == nil {
		return ""
	}
	var settings []string
	add := func(isSet bool, name string, value any) {
		if isSet {
			settings = append(settings, fmt.Sprintf("%s=%v", name, value))
		}
	}
	add(p.RetryOn != "", "retry-on", p.RetryOn)
	add(p.Retries > 0 || p.NoRetries, "num-retries", p.Retries)
	add(p.RetryBudget > 0, "retry-budget", fmt.Sprintf("%d%%", p.RetryBudget))
	add(p.MaxRequests > 0, "max-requests", p.MaxRequests)
	add(p.ConnectTimeout > 0, "connect-timeout", p.ConnectTimeout)
	add(p.Keepalive > 0, "keepalive-interval", p.Keepalive)
	add(p.OutlierFailures > 0, "outlier-detection", p.OutlierFailures)
	add(p.NoOutliers, "outlier-detection", "off")
	add(p.WaitForReady > 0, "wait-for-ready", p.WaitForReady)
	return strings.Join(settings, ", ")
}
