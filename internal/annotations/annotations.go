// Package annotations parses Fingerpost's annotations on pods and Services, and the annotation that each agent writes
// on its own pod.
//
// Annotations are parsed independently. An invalid annotation is ignored with a message that gives the reason, and does
// not affect the others. [Keys] lists all labels and annotations with the objects on which they are valid; the agent,
// the admission policies, and the check and inject commands report anything else.
package annotations

import (
	"math"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
)

const prefix = domain + "/"

// Pod annotations. Collect also applies to namespaces. All except GRPCPort, Collect, Upstreams, PlaintextPorts,
// ExcludePorts, IdentityPorts and RateLimits also apply to Services whose endpoints are not pods.
const (
	// GRPCPort is a comma-separated list of ports that serve gRPC.
	GRPCPort = prefix + "grpc-port"
	// Services declares gRPC services, for example "50051=pkg.A,pkg.B".
	Services = prefix + "services"
	// Collect disables discovery by reflection if "false", and allows it for a hostNetwork pod if "true".
	Collect = prefix + "collect"
	// Export is a comma-separated list of namespaces whose clients can call the gRPC services without naming a
	// Kubernetes Service. "*" means all namespaces.
	Export = prefix + "export-to"
	// Locality selects topology-aware routing for the endpoint: "even", "cluster", "auto", "zone" or "node".
	Locality = prefix + "locality"
	// Upstreams is a comma-separated list of the pod's dependencies.
	Upstreams = prefix + "upstreams"

	RetryOn          = prefix + "retry-on"
	NumRetries       = prefix + "num-retries"
	RetryBudget      = prefix + "retry-budget"
	MaxRequests      = prefix + "max-requests"
	ConnectTimeout   = prefix + "connect-timeout"
	Keepalive        = prefix + "keepalive-interval"
	OutlierDetection = prefix + "outlier-detection"
	// WaitForReady is how long a call waits for the first ready pod. It also applies to every Service, because a
	// workload that is scaled to zero has no pod to annotate.
	WaitForReady = prefix + "wait-for-ready"
	// BalanceHeadless makes sidecars proxy the connections to the pods of a headless Service if "true".
	BalanceHeadless = prefix + "balance-headless"

	// LoadBalancer selects the load balancing algorithm: "adaptive", "round-robin" or "hash:METADATA-KEY".
	LoadBalancer = prefix + "load-balancer"
	// SlowStart is the period over which a new pod's share of calls grows to its full size.
	SlowStart = prefix + "slow-start"
	// HedgeDelay is how long a call to an idempotent method waits before a second attempt starts.
	HedgeDelay = prefix + "hedge-delay"
	// IdempotentMethods is a comma-separated list of methods that are safe to call twice, for example
	// "pkg.A/Get,pkg.B/*".
	IdempotentMethods = prefix + "idempotent-methods"
	// LoadShedding makes the callers' sidecars reject excess calls during an overload if "true".
	LoadShedding = prefix + "load-shedding"
	// HTTPIdleTimeout is how long the callers' sidecars keep idle HTTP/1.1 connections.
	HTTPIdleTimeout = prefix + "http-idle-timeout"
	// StreamsPerConnection is the number of calls in flight at which a sidecar opens another connection to the pod.
	StreamsPerConnection = prefix + "streams-per-connection"

	// PlaintextPorts is a comma-separated list of pod ports that accept plaintext in strict mode.
	PlaintextPorts = prefix + "plaintext-ports"
	// ExcludePorts is a comma-separated list of pod ports to which connections are never redirected.
	ExcludePorts = prefix + "exclude-ports"
	// IdentityPorts is a comma-separated list of pod ports that accept no tunnels, so that the sidecar sets the caller's
	// identity in every request.
	IdentityPorts = prefix + "identity-ports"
	// RateLimits limits the calls per caller and method, for example "100/s, batch 10/s, * pkg.A/Get 5/s".
	RateLimits = prefix + "rate-limits"
)

// annotation is an entry in table.
type annotation struct {
	name string
	// setPolicy parses the trimmed value into its field of the policy. It is nil for an annotation that is not part of
	// the traffic policy: [Values.ReadPod] reads those.
	setPolicy func(p *nodecache.Policy, text string) error
}

// table lists the annotations that agents read from pods. The indexes are stored in checkpoints: never change or reuse
// one.
//
// To add a setting to the traffic policy, append an entry here and to [Keys], add its field to [nodecache.Policy],
// and document it in tools/refdocs.
var table = [...]annotation{
	0: {name: GRPCPort},
	1: {name: Services},
	2: {name: Collect},
	3: {name: Export},
	4: {name: Locality},
	5: {name: Upstreams},
	6: {RetryOn, func(p *nodecache.Policy, text string) (err error) {
		p.RetryOn, err = parseRetryOn(text)
		return err
	}},
	7: {NumRetries, func(p *nodecache.Policy, text string) (err error) {
		p.Retries, err = parseCount(text, 0, 10)
		p.NoRetries = err == nil && p.Retries == 0
		return err
	}},
	8: {RetryBudget, func(p *nodecache.Policy, text string) (err error) {
		p.RetryBudget, err = parseCount(strings.TrimSuffix(text, "%"), 1, 100)
		return err
	}},
	9: {MaxRequests, func(p *nodecache.Policy, text string) (err error) {
		p.MaxRequests, err = parseCount(text, 1, math.MaxUint32)
		return err
	}},
	10: {ConnectTimeout, func(p *nodecache.Policy, text string) (err error) {
		p.ConnectTimeout, err = parseDuration(text, time.Millisecond, time.Minute)
		return err
	}},
	11: {Keepalive, func(p *nodecache.Policy, text string) (err error) {
		p.Keepalive, err = parseDuration(text, time.Second, time.Hour)
		return err
	}},
	12: {OutlierDetection, func(p *nodecache.Policy, text string) (err error) {
		p.OutlierFailures, p.NoOutliers, err = parseOutlierDetection(text)
		return err
	}},
	13: {WaitForReady, func(p *nodecache.Policy, text string) (err error) {
		p.WaitForReady, err = parseWait(text)
		return err
	}},
	14: {name: PlaintextPorts},
	15: {LoadBalancer, func(p *nodecache.Policy, text string) (err error) {
		p.RoundRobin, p.HashKey, err = parseLoadBalancer(text)
		return err
	}},
	16: {SlowStart, func(p *nodecache.Policy, text string) (err error) {
		p.SlowStart, err = parseDuration(text, time.Second, time.Hour)
		return err
	}},
	17: {HedgeDelay, func(p *nodecache.Policy, text string) (err error) {
		p.HedgeDelay, err = parseDuration(text, time.Millisecond, time.Minute)
		return err
	}},
	18: {IdempotentMethods, func(p *nodecache.Policy, text string) (err error) {
		p.IdempotentMethods, err = parseMethods(text)
		return err
	}},
	19: {name: ExcludePorts},
	20: {name: IdentityPorts},
	21: {LoadShedding, func(p *nodecache.Policy, text string) error {
		if p.LoadShedding = text == "true"; !p.LoadShedding && text != "false" {
			return errNotBool
		}
		return nil
	}},
	22: {name: RateLimits},
	23: {HTTPIdleTimeout, func(p *nodecache.Policy, text string) (err error) {
		p.HTTPIdleTimeout, err = parseDuration(text, 1500*time.Millisecond, 5*time.Minute)
		return err
	}},
	24: {StreamsPerConnection, func(p *nodecache.Policy, text string) error {
		streams, err := parseCount(text, 1, 100)
		p.StreamsPerConnection = uint8(streams)
		return err
	}},
}

func indexOf(name string) int {
	return slices.IndexFunc(table[:], func(a annotation) bool { return a.name == name })
}
