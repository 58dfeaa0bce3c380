package explain

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

func TestBalancerIsNamed(t *testing.T) {
	for _, test := range []struct {
		policy    *nodecache.Policy
		proxyless bool
		want      string
	}{
		{nil, false, "adaptive: least request, weighted by each pod's latency and errors"},
		{nil, true, "adaptive: least request (round robin if the gRPC library lacks it), weighted"},
		{&nodecache.Policy{NoOutliers: true}, false, "least request; latency and errors do not change weights"},
		{&nodecache.Policy{RoundRobin: true, SlowStart: 30e9}, false,
			"round robin (fingerpost.dev/load-balancer); a new pod reaches its full share after 30s"},
		{&nodecache.Policy{HashKey: "x-user"}, false,
			"consistent hashing (fingerpost.dev/load-balancer): calls with the same value of the metadata key x-user"},
		{&nodecache.Policy{HashKey: "x-user", Affinity: true}, false, "session affinity"},
	} {
		if got := describeBalancer(test.policy, test.proxyless).String(); !strings.HasPrefix(got, test.want) {
			t.Errorf("%v: got %q, want %q", test.policy, got, test.want)
		}
	}
}

func TestOnlyDemotionsForTheCallersNamespaceAreShown(t *testing.T) {
	pool := func(namespace, address, reason string, weight float64) callstats.Pool {
		demotion := &callstats.Demotion{Reason: reason, Weight: weight, Pod: callstats.Evidence{Calls: 5, Slow: 5}}
		w := callstats.Weight{Value: weight, Reason: reason, Pod: demotion.Pod}
		return callstats.Pool{Namespace: namespace, Pods: []callstats.PoolPod{{Address: address, Weight: w, Demotion: demotion}}}
	}
	e := &Explainer{Pools: func(context.Context) []callstats.Pool {
		return []callstats.Pool{
			pool("bank", "192.0.2.1", callstats.DemotedSlow, 0.1),
			pool("shop", "2001:db8::2", callstats.DemotedSlow, 0.1),
			pool("shop", "2001:db8::2", callstats.DemotedFailing, 0.5),
			{Namespace: "shop", Pods: []callstats.PoolPod{
				{Address: "2001:db8::2", Weight: callstats.Weight{Value: 0.02, Reason: callstats.WeightOtherZone}},
			}},
			pool("shop", "192.0.2.3", callstats.DemotedSlow, 0.1),
		}
	}}
	c := &call{query: &query{Explainer: e}, Call: &Call{}, namespace: "shop"}
	to := &target{endpoints: []resources.EndpointView{
		{Address: "192.0.2.1:80", Pod: "shop/a"}, {Address: "[2001:db8::2]:80", Pod: "shop/b"}, {Address: "example.com:80"},
	}}
	c.addWeights(to)
	want := "demoted: pod shop/b: 5 of 5 recent calls were slow; weight 10% of a healthy pod's"
	if got := says(&c.Explanation); len(c.Facts) != 1 || !strings.HasPrefix(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := withDemoted(problem{"routed", doNothing}, to); got.cause.String() != "routed; demoted: pod shop/b (slow)" || got.advice.isOptional {
		t.Errorf("got %+v", got)
	}
}

func TestReducedWeightsComeFirstInABoundedList(t *testing.T) {
	pool, to := callstats.Pool{Namespace: "shop"}, &target{}
	healthy := callstats.Weight{Value: 1, Reason: callstats.WeightHealthy}
	for i := range 2 * maxWeights {
		address := fmt.Sprint("192.0.2.", i)
		pool.Pods = append(pool.Pods, callstats.PoolPod{Address: address, Weight: healthy})
		to.endpoints = append(to.endpoints, resources.EndpointView{Address: address + ":80", Pod: fmt.Sprint("shop/p", i)})
	}
	pool.Pods[15].Weight = callstats.Weight{Value: 0.02, Reason: callstats.WeightOtherZone}
	e := &Explainer{Pools: func(context.Context) []callstats.Pool { return []callstats.Pool{pool} }}
	c := &call{query: &query{Explainer: e}, Call: &Call{}, namespace: "shop"}
	c.addWeights(to)
	if len(c.Facts) != maxWeights+1 || len(to.demoted) > 0 {
		t.Fatalf("got %s, and demoted pods %q", says(&c.Explanation), to.demoted)
	}
	for i, want := range []string{"pod shop/p15: 2%, other-zone: callers prefer their own zone", "pod shop/p0: 100%, healthy"} {
		if got := c.Facts[i].says.String(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	(&restriction{Explainer: e, namespace: "bank"}).applyToCall(c.Call)
	if len(c.Facts) > 0 {
		t.Errorf("another namespace sees %s", says(&c.Explanation))
	}
}
