package nodecache

import (
	"fmt"
	"reflect"
	"strings"
	"time"
)

// Policy is what a workload asks of calls to it. A zero field asks for nothing. A Policy is
// immutable; the pods of an owner share one.
//
// The format tag of a field is how [Policy.String] prints it. The field names are stored in checkpoints.
type Policy struct {
	// RetryOn has the conditions on which a call is retried, by Envoy's names, sorted, with
	// commas.
	RetryOn string `format:"retry-on=%v"`
	// Retries is the most retries of a call; NoRetries means none.
	Retries   uint32 `format:"num-retries=%v"`
	NoRetries bool   `format:"num-retries=0"`
	// RetryBudget is the share of retries in all calls in progress, in percent.
	RetryBudget uint32 `format:"retry-budget=%v%%"`
	// MaxRequests is the most calls in progress from each client.
	MaxRequests    uint32        `format:"max-requests=%v"`
	ConnectTimeout time.Duration `format:"connect-timeout=%v"`
	// Keepalive is the time between HTTP/2 pings on a connection.
	Keepalive time.Duration `format:"keepalive-interval=%v"`
	// OutlierFailures is the number of consecutive connection failures after which an endpoint
	// is ejected for a while; NoOutliers turns that off.
	OutlierFailures uint32 `format:"outlier-detection=%v"`
	NoOutliers      bool   `format:"outlier-detection=off"`
	// WaitForReady is how long a call waits for the first ready pod; 0: it does not wait.
	WaitForReady time.Duration `format:"wait-for-ready=%v"`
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

// String lists the settings as annotations without their prefix, such as "num-retries=3, retry-budget=50%".
func (p *Policy) String() string {
	if p == nil {
		return ""
	}
	var settings []string
	fields := reflect.ValueOf(*p)
	for i := range fields.NumField() {
		switch value, format := fields.Field(i), fields.Type().Field(i).Tag.Get("format"); {
		case value.IsZero():
		case value.Kind() == reflect.Bool:
			settings = append(settings, format)
		default:
			settings = append(settings, fmt.Sprintf(format, value.Interface()))
		}
	}
	return strings.Join(settings, ", ")
}
