package callstats

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/text/format"
)

// Destination returns what the callers dial: a Service port such as shop/cart:80, or a gRPC service. It is empty if the
// user may not see the Service.
func (p *Pool) Destination() string {
	if p.Service == "" {
		return p.GRPCService
	}
	return fmt.Sprintf("%s:%d", p.Service, p.Port)
}

// PodSum is the aggregate of the calls to one pod in all pools of one destination.
type PodSum struct {
	Callee  Party
	Address string
	// Destination is [Pool.Destination]. Service and GRPCService are as in [Pool].
	Destination, Service, GRPCService string
	// PerSecond is the rate of the sidecars' calls, including the failed and the rejected calls.
	PerSecond, FailedPerSecond, RejectedPerSecond float64
	Proxyless                                     ProxylessRate
	// Share is the pod's fraction of the destination's calls.
	Share   float64
	Latency Latency
	// Nodes lists the nodes whose sidecars can call the pod, sorted. It is empty for a pod that has left all pools.
	Nodes []string
	// Absence is [PoolPod.Absence]. It is [AbsenceRemoved] only if no pool has another.
	Absence Absence
	// Weights has one entry per pool, sorted by [Weight.Compare]. It is empty for a hidden pod.
	Weights []PoolWeight
	// Demotions is sorted by ascending weight.
	Demotions []PoolDemotion

	calls, failures    float64 // the counts behind PerSecond and FailedPerSecond
	completedPerSecond float64 // PerSecond without [PoolPod.Canceled]
	hasUnseen          bool    // see [PoolPod.Unseen]
}

// PoolWeight is a weight, with the callers to which it applies.
type PoolWeight struct {
	Node      string `json:"node"`
	Namespace string `json:"namespace"` // as in [Pool]
	Weight
}

// PoolDemotion is a demotion, with the callers to which it applies.
type PoolDemotion struct {
	Node      string `json:"node"`
	Namespace string `json:"namespace"` // as in [Pool]
	Demotion
}

// SumPods sums pools by destination and pod. The result is sorted by pod, and then by destination.
func SumPods(pools []Pool) []PodSum { return sumPods(pools, false) }

// SumPodsWithDeparted is like [SumPods], but includes [Pool.Departed].
func SumPodsWithDeparted(pools []Pool) []PodSum { return sumPods(pools, true) }

func sumPods(pools []Pool, withDeparted bool) []PodSum {
	type key struct{ destination, namespace, pod, address string }
	byKey := map[key]*PodSum{}
	sumOf := func(pool *Pool, p *PoolPod) *PodSum {
		k := key{pool.Destination(), p.Callee.Namespace, p.Callee.Pod, p.Address}
		if byKey[k] == nil {
			byKey[k] = &PodSum{
				Callee: p.Callee, Address: p.Address,
				Destination: k.destination, Service: pool.Service, GRPCService: pool.GRPCService,
			}
		}
		return byKey[k]
	}
	for _, pool := range pools {
		for _, p := range pool.Pods {
			sumOf(&pool, &p).add(&pool, &p)
		}
		if withDeparted {
			for _, p := range pool.Departed {
				sumOf(&pool, &p).addDeparted(&pool, &p)
			}
		}
	}
	totals := map[string]float64{}
	for _, s := range byKey {
		totals[s.group()] += s.PerSecond + s.Proxyless.PerSecond
	}
	var sums []PodSum
	for _, s := range byKey {
		if all := s.PerSecond + s.Proxyless.PerSecond; all > 0 {
			s.Share = all / totals[s.group()]
		}
		slices.Sort(s.Nodes)
		s.Nodes = slices.Compact(s.Nodes)
		slices.SortStableFunc(s.Demotions, func(a, b PoolDemotion) int { return cmp.Compare(a.Weight, b.Weight) })
		slices.SortStableFunc(s.Weights, func(a, b PoolWeight) int { return a.Compare(b.Weight) })
		sums = append(sums, *s)
	}
	slices.SortFunc(sums, func(a, b PodSum) int {
		return cmp.Or(cmp.Compare(a.Name(), b.Name()), cmp.Compare(a.Destination, b.Destination),
			cmp.Compare(a.Address, b.Address))
	})
	return sums
}

func (s *PodSum) addCalls(pool *Pool, p *PoolPod) {
	if pool.Seconds > 0 {
		completed := max(p.Calls-p.Canceled, p.Failures+p.Rejected) // an estimate can be below the exact counts
		s.completedPerSecond += completed / pool.Seconds
		s.PerSecond += (completed + p.Canceled) / pool.Seconds
		s.RejectedPerSecond += p.Rejected / pool.Seconds
		s.Proxyless.Add(p.Proxyless.Over(pool.Seconds))
		s.FailedPerSecond += p.Failures / pool.Seconds
	}
	if p.Unseen > 0 {
		s.hasUnseen = true
	}
	s.calls += p.Calls
	s.failures += p.Failures
	s.Latency.Add(p.Latency)
}

func (s *PodSum) addDeparted(pool *Pool, p *PoolPod) {
	s.addCalls(pool, p)
	if s.Absence == "" || s.Absence == AbsenceRemoved {
		s.Absence = cmp.Or(p.Absence, AbsenceRemoved) // agents of v0.7.0 do not say
	}
}

func (s *PodSum) add(pool *Pool, p *PoolPod) {
	s.addCalls(pool, p)
	s.Nodes = append(s.Nodes, pool.Node)
	if !p.Callee.Hidden {
		s.Weights = append(s.Weights, PoolWeight{pool.Node, pool.Namespace, p.Weight})
	}
	if p.Demotion != nil {
		s.Demotions = append(s.Demotions, PoolDemotion{pool.Node, pool.Namespace, *p.Demotion})
	}
}

// group identifies the pods that share calls. A gRPC service can have a provider in each namespace.
func (s *PodSum) group() string {
	if s.Service == "" {
		return s.Callee.Namespace + " " + s.Destination
	}
	return s.Destination
}

// Name returns the pod's NAMESPACE/NAME, or the address of an endpoint without a pod.
func (s *PodSum) Name() string {
	if s.Callee.Pod == "" {
		return cmp.Or(s.Address, s.Callee.String())
	}
	return s.Callee.Namespace + "/" + s.Callee.Pod
}

// SuccessRate is like [Sum.SuccessRate].
func (s *PodSum) SuccessRate() (rate float64, isKnown bool) {
	if s.completedPerSecond == 0 {
		return 1, s.PerSecond == 0
	}
	return 1 - s.FailedPerSecond/s.completedPerSecond, !s.hasUnseen
}

// WeightRange returns the pod's weight, such as "2%", or "2-100%" if it differs between pools. It is empty for a hidden
// pod.
func (s *PodSum) WeightRange() string {
	if len(s.Weights) == 0 {
		return ""
	}
	byValue := func(a, b PoolWeight) int { return cmp.Compare(a.Value, b.Value) }
	low := FormatPercent(slices.MinFunc(s.Weights, byValue).Value)
	high := FormatPercent(slices.MaxFunc(s.Weights, byValue).Value)
	if low == high {
		return low
	}
	return strings.TrimSuffix(low, "%") + "-" + high
}

// WeightReason returns the reason for the first of the pod's weights, such as "slow (2/3 nodes)", and its details.
// Both are empty for a hidden pod.
func (s *PodSum) WeightReason() (reason, details string) {
	if len(s.Weights) == 0 {
		return "", ""
	}
	first, nodes := s.Weights[0], map[string]bool{}
	if first.Reason == WeightHealthy {
		if AreFailing(uint64(s.failures), uint64(s.calls)) { // weights compare pods, so all of them may be failing
			return "not-demoted", "calls failed in the last minute, but the other pods are not known to do better now"
		}
		return first.Reason, ""
	}
	for _, w := range s.Weights {
		if w.Reason == first.Reason {
			nodes[w.Node] = true
		}
	}
	return fmt.Sprintf("%s (%d/%d nodes)", first.Reason, len(nodes), len(s.Nodes)), first.details()
}

// DescribeWeight returns the pod's weight and its reason in one line, or "" for a hidden pod.
func (s *PodSum) DescribeWeight() string {
	if len(s.Weights) == 0 {
		return ""
	}
	reason, details := s.WeightReason()
	return weightLine(s.WeightRange(), reason, details)
}

// DemotingNodes returns the number of nodes on which the pod is demoted.
func (s *PodSum) DemotingNodes() int {
	nodes := map[string]bool{}
	for _, d := range s.Demotions {
		nodes[d.Node] = true
	}
	return len(nodes)
}

// DescribeDemotion returns one line with the evidence of the pod's most severe demotion, or "" if it is not demoted.
func (s *PodSum) DescribeDemotion() string {
	if len(s.Demotions) == 0 {
		return ""
	}
	worst := &s.Demotions[0]
	calls, where := strings.TrimSuffix("calls to "+s.Destination, " to "), fmt.Sprintf("node %q", worst.Node)
	if others := s.DemotingNodes() - 1; others > 0 {
		where += " and " + format.Plural(others, "other node")
	}
	if callers := ForeignDemoters(*s); callers != "" {
		where = callers + " on " + where
	}
	return fmt.Sprintf("%s is demoted for %s from %s: %s", s.Name(), calls, where, worst.Describe())
}

// DescribeNamedWeight is like [PodSum.DescribeWeight], and names the pod and the destination.
func (s *PodSum) DescribeNamedWeight() string {
	name := s.Name()
	if s.Destination != "" {
		name += " for calls to " + s.Destination
	}
	return name + ": " + s.DescribeWeight()
}

// ForeignDemoters names the namespaces whose calls have demoted a pod, such as "namespace ads". It returns "" if the
// pod's own namespace is among them. The sums are those of one pod.
func ForeignDemoters(sums ...PodSum) string {
	var namespaces []string
	for i := range sums {
		s := &sums[i]
		ofService, _, _ := strings.Cut(s.Service, "/")
		for _, d := range s.Demotions {
			if d.Namespace == cmp.Or(s.Callee.Namespace, ofService) {
				return ""
			}
			namespaces = append(namespaces, d.Namespace)
		}
	}
	slices.Sort(namespaces)
	namespaces = slices.Compact(namespaces)
	switch {
	case len(namespaces) == 0:
		return ""
	case namespaces[0] == "": // the user may not see it
		return "another namespace"
	case len(namespaces) == 1:
		return "namespace " + namespaces[0]
	}
	return fmt.Sprintf("namespace %s and %s", namespaces[0], format.Plural(len(namespaces)-1, "other"))
}

// Describe returns the evidence and the effect of the demotion in one line.
func (d *Demotion) Describe() string {
	var text string
	switch d.Reason {
	case DemotedFailing:
		text = compareFailures(d.Pod, d.Peers, "failed")
	case DemotedSlow:
		text = strings.Trim(countSlow(d.Pod)+", "+compareMedians(d.Pod, d.Peers), ", ")
	}
	text = fmt.Sprintf("%s; weight %s of a healthy pod's", cmp.Or(text, d.Reason), FormatPercent(d.Weight))
	if d.OnTrial {
		text += " during a trial"
	}
	if d.Recovering {
		text += " and recovering"
	}
	return text + "; demoted at " + format.Age(d.Since)
}
