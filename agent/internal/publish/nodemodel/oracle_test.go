//go:build integration

package nodemodel_test

import (
	"slices"
	"strings"
	"time"
)

// The oracle states what docs/guides/authorization.md and mtls.md promise. It uses no code of the product.

const (
	grpcPort = 50051
	tcpPort  = 5432

	// settleTime is how long the agent may take to reach a sidecar, for example after a restart.
	settleTime = 30 * time.Second
	// applyTime is how long it may then take to apply a change. The sidecar may be reconnecting to renew its certificate.
	applyTime = reconnectInterval + time.Second
)

type workload struct{ kind, name string }

// identity is fixed when a pod is created.
type identity struct {
	namespace, account string
	workload           workload
}

// call is a gRPC request if it has a service, an HTTP request if it has a path, and otherwise a tunnel.
type call struct {
	port            int
	service, method string
	verb, path      string
	// isAmbiguous is set if some servers would read the path as another one.
	isAmbiguous bool
}

func (c call) isTunnel() bool { return c.service == "" && c.path == "" }

// asHTTP returns the method and the path of a request.
func (c call) asHTTP() (verb, path string) {
	if c.service != "" {
		return "POST", "/" + c.service + "/" + c.method
	}
	return c.verb, c.path
}

type policy struct {
	namespace, name string
	target          workload // zero: the whole namespace
	shadow          bool
	rules           []rule
}

// rule has zero values for the conditions that it omits.
type rule struct {
	namespace, account, workload string
	port                         int
	service, method              string
	verb, path                   string // a rule with a path is an HTTP rule
}

func matches[T comparable](condition, value T) bool {
	var omitted T
	return condition == omitted || condition == value
}

func (r rule) allows(from identity, c call) bool {
	if c.isTunnel() && c.port != grpcPort && r.port == 0 {
		return false // a tunnel to another port needs a rule that names the port
	}
	if r.path != "" && !r.allowsRequest(c) {
		return false
	}
	return matches(r.namespace, from.namespace) && matches(r.account, from.account) &&
		matches(r.workload, from.workload.name) &&
		matches(r.port, c.port) && matches(r.service, c.service) && matches(r.method, c.method)
}

func (r rule) allowsRequest(c call) bool {
	if c.isTunnel() || c.isAmbiguous {
		return false
	}
	verb, path := c.asHTTP()
	path, _, _ = strings.Cut(path, "?")
	prefix, isPrefix := strings.CutSuffix(r.path, "*")
	return matches(r.verb, verb) && (path == r.path || isPrefix && strings.HasPrefix(path, prefix))
}

// intent is what the cluster's objects demand of one pod.
type intent struct {
	strict   bool
	enforced bool // an enforced policy targets the pod, and the pod has a sidecar
	rules    []rule
	since    time.Time
}

func intentFor(pod *pod, strict bool, policies []policy) intent {
	in := intent{strict: strict, since: time.Now()}
	for _, p := range policies {
		if pod.hasSidecar && !p.shadow && p.namespace == pod.namespace && matches(p.target, pod.workload) {
			in.enforced, in.rules = true, append(in.rules, p.rules...)
		}
	}
	return in
}

func (in intent) allows(from identity, c call) bool {
	if !in.enforced {
		return true
	}
	return slices.ContainsFunc(in.rules, func(r rule) bool { return r.allows(from, c) })
}

// intents are the intents that a sandbox may follow, oldest first. A change cannot apply while the agent cannot reach
// the sidecar, so the sandbox may then follow any intent since it was last reached.
type intents []intent

func (all intents) add(in intent) intents {
	if len(all) > 0 {
		last := all[len(all)-1]
		if last.strict == in.strict && last.enforced == in.enforced && slices.Equal(last.rules, in.rules) {
			return all
		}
	}
	return append(all, in)
}

// applied drops the intents that were replaced at least the given time ago.
func (all intents) applied(within time.Duration) intents {
	for len(all) > 1 && time.Since(all[1].since) >= within {
		all = all[1:]
	}
	return all
}

func (all intents) mayAllow(from identity, c call) bool {
	return slices.ContainsFunc(all, func(in intent) bool { return in.allows(from, c) })
}

func (in intent) answersPlaintext() bool { return !in.strict && !in.enforced }

func (all intents) mayAnswerPlaintext() bool {
	return slices.ContainsFunc(all, intent.answersPlaintext)
}

func (all intents) maySendPlaintext() bool {
	return slices.ContainsFunc(all, func(in intent) bool { return !in.strict })
}
