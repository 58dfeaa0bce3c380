package nodecache

import (
	"fmt"
	"reflect"
	"strings"
	"time"
)

// Policy is the traffic policy for calls to a workload. A zero field is unset. A Policy is immutable and shared by the
// pods of an owner.
//
// The format tags control the output of [Policy.String]. The field names are stored in checkpoints.
type Policy struct {
	// RetryOn is a sorted, comma-separated list of Envoy retry conditions.
	RetryOn string `format:"retry-on=%v"`
	// Retries is the maximum number of retries per call. NoRetries disables retries.
	Retries   uint32 `format:"num-retries=%v"`
	NoRetries bool   `format:"num-retries=0"`
	// RetryBudget limits retries to a percentage of the calls in flight.
	RetryBudget uint32 `format:"retry-budget=%v%%"`
	// MaxRequests is the maximum number of in-flight calls per client.
	MaxRequests    uint32        `format:"max-requests=%v"`
	ConnectTimeout time.Duration `format:"connect-timeout=%v"`
	// Keepalive is the time between HTTP/2 pings on a connection.
	Keepalive time.Duration `format:"keepalive-interval=%v"`
	// OutlierFailures is the number of consecutive connection failures after which an endpoint is temporarily ejected.
	// NoOutliers disables outlier detection.
	OutlierFailures uint32 `format:"outlier-detection=%v"`
	NoOutliers      bool   `format:"outlier-detection=off"`
	// WaitForReady is how long a call waits for the first ready pod. Zero means that it does not wait.
	WaitForReady time.Duration `format:"wait-for-ready=%v"`

	// RoundRobin selects round robin, and HashKey selects consistent hashing by that metadata key. The default is
	// adaptive load balancing.
	RoundRobin bool   `format:"load-balancer=round-robin"`
	HashKey    string `format:"load-balancer=hash:%v"`
	// Affinity is set if calls go through a Service with sessionAffinity: ClientIP. It overrides the load balancer.
	Affinity bool `format:"sessionAffinity=ClientIP"`
	// SlowStart is the period over which a new pod's share of calls grows to its full size.
	SlowStart time.Duration `format:"slow-start=%v"`

	// HedgeDelay is how long a call to an idempotent method waits before a second attempt starts. Zero disables hedging.
	HedgeDelay time.Duration `format:"hedge-delay=%v"`
	// IdempotentMethods is a sorted, comma-separated list of methods that are safe to call twice. An entry is
	// "pkg.Service/Method" or "pkg.Service/*".
	IdempotentMethods string `format:"idempotent-methods=%v"`

	// LoadShedding lets agents limit the calls in flight while the workload is overloaded.
	LoadShedding bool `format:"load-shedding=true"`

	// HTTPIdleTimeout is how long a sidecar keeps an idle connection to an HTTP/1.1 server.
	HTTPIdleTimeout time.Duration `format:"http-idle-timeout=%v" json:",omitempty"`

	// StreamsPerConnection is the number of calls in flight at which a sidecar opens another connection to a pod.
	StreamsPerConnection uint8 `format:"streams-per-connection=%v" json:",omitempty"`
}

// IsAdaptive reports whether the agent may adjust the pods' weights. p may be nil.
func (p *Policy) IsAdaptive() bool {
	return p == nil || !p.RoundRobin && !p.IsHashed() && !p.NoOutliers
}

// IsHashed reports whether consistent hashing selects the pod for a call. p may be nil.
func (p *Policy) IsHashed() bool { return p != nil && (p.HashKey != "" || p.Affinity) }

// WithAffinity returns the policy with Affinity set as given, or nil if the result is empty. It does not modify the
// receiver, which may be nil.
func (p *Policy) WithAffinity(affinity bool) *Policy {
	return p.with(func(q *Policy) { q.Affinity = affinity })
}

// WithWaitForReady returns the policy with WaitForReady set to wait, or nil if the result is empty. It does not modify
// the receiver, which may be nil.
func (p *Policy) WithWaitForReady(wait time.Duration) *Policy {
	return p.with(func(q *Policy) { q.WaitForReady = wait })
}

// with returns the edited policy: nil if it is empty, and p itself if nothing changed.
func (p *Policy) with(edit func(*Policy)) *Policy {
	var q Policy
	if p != nil {
		q = *p
	}
	switch edit(&q); {
	case q == Policy{}:
		return nil
	case p.Equal(&q):
		return p
	}
	return &q
}

// SetsRetries reports whether the policy specifies retry conditions or a retry count.
func (p *Policy) SetsRetries() bool {
	return p != nil && (p.RetryOn != "" || p.Retries > 0 || p.NoRetries)
}

// Equal reports whether two policies are equal. Either may be nil.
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

// ClusterAffinity selects the clusters whose endpoints a global Service prefers. The zero value prefers none.
type ClusterAffinity uint8

// The values of Cilium's service.cilium.io/affinity annotation.
const (
	AffinityLocal ClusterAffinity = iota + 1
	AffinityRemote
)

// AwaitsStreamLimit reports whether the owner's pods have yet to tell their stream limit, and are being asked. The
// receiver may be nil.
func (o *Owner) AwaitsStreamLimit() bool {
	return o != nil && o.Info == nil && (o.Knowledge == Unknown || o.Knowledge == Collecting || o.Hung)
}

// StreamLimit returns the lowest [PortInfo.StreamLimit] of one of the owner's pods, or 0 if it has none. The receiver
// may be nil.
func (o *Owner) StreamLimit(p *Pod) (lowest uint8) {
	if o == nil || o.Info == nil {
		return 0
	}
	for _, port := range o.Info.For(p) {
		if port.StreamLimit != 0 && (lowest == 0 || port.StreamLimit < lowest) {
			lowest = port.StreamLimit
		}
	}
	return lowest
}
