// Package annotations reads the annotations of Fingerpost: those of pods and
// Services, and the one that agents write on their own pods.
//
// Each annotation counts alone. One that makes no sense is ignored, with a line
// that says why, and the others hold.
package annotations

import (
	"math"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
)

const prefix = "fingerpost.dev/"

// The annotations of pods. Collect is read on namespaces too, and all but
// GRPCPort, Collect and Upstreams on Services whose endpoints are no pods.
const (
	// GRPCPort lists the ports that speak gRPC, separated by commas.
	GRPCPort = prefix + "grpc-port"
	// Services declares gRPC services, as "50051=pkg.A,pkg.B".
	Services = prefix + "services"
	// Collect is "false" where reflection must not be used, and "true" where it
	// may be used for a pod of the host's network.
	Collect = prefix + "collect"
	// Export lists the namespaces, separated by commas, whose clients may call the
	// services without naming a Kubernetes Service; "*" is all namespaces.
	Export = prefix + "export-to"
	// Locality says which clients prefer the endpoint: "even", "zone" or "node".
	Locality = prefix + "locality"
	// Upstreams lists the dependencies of the pod, separated by commas.
	Upstreams = prefix + "upstreams"

	RetryOn          = prefix + "retry-on"
	NumRetries       = prefix + "num-retries"
	RetryBudget      = prefix + "retry-budget"
	MaxRequests      = prefix + "max-requests"
	ConnectTimeout   = prefix + "connect-timeout"
	Keepalive        = prefix + "keepalive-interval"
	OutlierDetection = prefix + "outlier-detection"
	// WaitForReady is how long a call waits for the first ready pod. It is read on every
	// Service as well: a workload without pods has no other place for it.
	WaitForReady = prefix + "wait-for-ready"

	// PlaintextPorts lists the ports of a pod that accept plaintext in strict mode, separated by commas.
	PlaintextPorts = prefix + "plaintext-ports"
)

// annotation is a row of the table.
type annotation struct {
	name string
	// setPolicy parses the trimmed value into its field of the policy. It is nil for an annotation that is not part of
	// the traffic policy: [Values.ReadPod] reads those.
	setPolicy func(p *nodecache.Policy, text string) error
}

// table has the annotations that are read on pods. The indexes are a stored format: never change or reuse one.
//
// To add a setting to the traffic policy, append a row here and add its field to [nodecache.Policy].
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
}

func indexOf(name string) int {
	return slices.IndexFunc(table[:], func(a annotation) bool { return a.name == name })
}

// Names returns the annotations that are read on pods, in the order of [Values].
func Names() []string {
	names := make([]string, len(table))
	for i, a := range table {
		names[i] = a.name
	}
	return names
}
