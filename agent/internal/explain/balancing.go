//go:build linux

package explain

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
	"github.com/fingerpost/fingerpost/xds/routes"
)

// addBalancing adds how the client chooses among a target's endpoints, and their weights. p may be nil.
func (c *call) addBalancing(to *target, p *nodecache.Policy) {
	defer c.addShedding(to, p)
	if c.isDirect {
		if len(to.endpoints) > 1 {
			c.add(aboutBalancer, "none: all calls on a connection go to the same endpoint")
		}
		return
	}
	c.addIgnoredAnnotations(to)
	c.addPolicySettings(to, p)
	c.add(aboutLocality, "%s", plain(c.Compiler.DescribeSpread(to.endpoints)))
	if len(to.endpoints) < 2 {
		return
	}
	c.add(aboutBalancer, "%s", describeBalancer(p, c.proxyless))
	if p.IsAdaptive() {
		c.addWeights(to)
	}
}

// addIgnoredAnnotations adds the annotations of a target's pods that have no effect, with the reasons.
func (c *call) addIgnoredAnnotations(to *target) {
	seen := map[nodecache.OwnerKey]bool{}
	for _, ep := range to.endpoints {
		if seen[ep.Owner] {
			continue
		}
		seen[ep.Owner] = true
		if o := c.Directory.Owner(ep.Owner); o != nil {
			c.addIgnored(o)
		}
	}
}

// describeBalancer names the load balancing algorithm that a policy selects. p may be nil.
func describeBalancer(policy *nodecache.Policy, proxyless bool) phrase {
	p := cmp.Or(policy, &nodecache.Policy{})
	leastRequest := phrase("least request")
	if proxyless {
		leastRequest += " (round robin if the gRPC library lacks it)"
	}
	var text phrase
	switch {
	case p.Affinity:
		return "session affinity (sessionAffinity: ClientIP): all calls from one client go to the same endpoint"
	case p.HashKey != "":
		return phrasef("consistent hashing (%s): calls with the same value of the metadata key %s go to the same "+
			"endpoint", plain(annotations.LoadBalancer), plain(p.HashKey))
	case p.RoundRobin:
		text = phrasef("round robin (%s)", plain(annotations.LoadBalancer))
	case p.NoOutliers && proxyless:
		text = "round robin, because outlier detection is off"
	case p.NoOutliers:
		text = leastRequest + "; latency and errors do not change weights, because outlier detection is off"
	default:
		text = "adaptive: " + leastRequest + ", weighted by each pod's latency and errors"
	}
	if p.SlowStart > 0 && !proxyless {
		text += phrasef("; a new pod reaches its full share after %s", p.SlowStart)
	}
	return text
}

// addHedging adds the delay after which a sidecar hedges the call. choice is nil if no Gateway API route applies.
func (c *call) addHedging(authority string, choice *routes.Choice) {
	if c.proxyless || c.Code != codeOK {
		return
	}
	call := resources.Call{Namespace: c.namespace, Authority: authority, Path: c.Path}
	if delay := c.Compiler.HedgeDelay(call, choice); delay > 0 {
		c.add(aboutHedging, "a second attempt starts after %s (%s); UNAVAILABLE and resets are retried",
			delay, plain(annotations.HedgeDelay))
	}
}

// maxWeights is the maximum number of "weight" facts for a target's endpoints.
const maxWeights = 10

// addWeights adds the weights of a target's endpoints for the caller's namespace, reduced weights first. A weight
// applies to all calls to the pod, whichever destination provided the evidence.
func (c *call) addWeights(to *target) {
	if c.Pools == nil {
		return
	}
	if c.weights == nil {
		c.weights = lowestWeights(c.Pools(c.ctx), c.namespace)
	}
	type weighted struct {
		name phrase
		callstats.Weight
	}
	var others []weighted
	for _, ep := range to.endpoints {
		addr, _ := netip.ParseAddrPort(ep.Address)
		switch p, found := c.weights[addr.Addr().String()]; {
		case p.Demotion != nil:
			c.add(aboutDemoted, "%s: %s", endpointName(&ep), plain(p.Demotion.Describe()))
			to.demoted = append(to.demoted, phrasef("%s (%s)", endpointName(&ep), plain(p.Weight.Reason)))
		case found:
			others = append(others, weighted{endpointName(&ep), p.Weight})
		}
	}
	slices.SortStableFunc(others, func(a, b weighted) int { return a.Compare(b.Weight) })
	for _, w := range others[:min(len(others), maxWeights)] {
		c.add(aboutWeight, "%s: %s", w.name, plain(w.Describe())).warnIf(w.NeedsAttention())
	}
	if len(others) > maxWeights {
		var impaired []phrase
		for _, w := range others[maxWeights:] {
			if w.NeedsAttention() {
				impaired = append(impaired, w.name+": "+plain(w.Describe()))
			}
		}
		// If a pod is in another namespace, redaction has cut off the explanation at its endpoint.
		c.add(aboutWeight, "for the other pods, see fingerpost top --by pod").
			warnIf(len(impaired) > 0).shorten(abbreviate(impaired, 2))
	}
}

// lowestWeights returns the entry with the lowest weight for each IP address, in the pools of a namespace's callers.
// It prefers demotions, and skips standby pods, because priorities differ between destinations.
func lowestWeights(pools []callstats.Pool, namespace string) map[string]callstats.PoolPod {
	lowest := map[string]callstats.PoolPod{}
	for _, pool := range pools {
		if pool.Namespace != namespace {
			continue
		}
		for _, p := range pool.Pods {
			other, found := lowest[p.Address]
			isLower := p.Weight.Value < other.Weight.Value
			if (p.Demotion == nil) != (other.Demotion == nil) {
				isLower = p.Demotion != nil
			}
			if p.Weight.Reason != callstats.WeightStandby && (!found || isLower) {
				lowest[p.Address] = p
			}
		}
	}
	return lowest
}

func endpointName(ep *resources.EndpointView) phrase {
	if ep.Pod == "" {
		return relayed(ep.Address)
	}
	return "pod " + qualified(ep.Pod)
}

// withDemoted extends the result for a target by its demoted endpoints.
func withDemoted(p problem, to *target) problem {
	if len(to.demoted) == 0 {
		return p
	}
	p.cause += "; demoted: " + abbreviate(to.demoted, 2)
	if p.advice.isOptional {
		p.advice = do("check the logs and resource usage of the demoted pod; it regains its share once it responds normally")
	}
	return p
}
