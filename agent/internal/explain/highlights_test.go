//go:build linux

package explain

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

func TestHighlightsKeepEveryProblem(t *testing.T) {
	for _, test := range []struct {
		name       string
		arrange    func(*call, *callstats.Pool)
		says, next string
	}{
		{"healthy", func(*call, *callstats.Pool) {}, "", ""},
		{"slow pod", func(_ *call, p *callstats.Pool) {
			p.Pods[150].Weight = callstats.Weight{Value: 0.3, Reason: callstats.WeightSlow}
		}, "pod shop/p150: 30%, slow", "check the logs"},
		{"slower pod behind the pods of other zones", func(_ *call, p *callstats.Pool) {
			for i := range 100 {
				p.Pods[i].Weight = callstats.Weight{Value: 0.02, Reason: callstats.WeightOtherZone}
			}
			p.Pods[150].Weight = callstats.Weight{Value: 0.6, Reason: callstats.WeightCapacity}
		}, "pod shop/p150: 60%, capacity", "check the logs"},
		{"overload", func(_ *call, p *callstats.Pool) {
			p.Overload = &callstats.Overload{State: callstats.OverloadUnprotected}
		}, "calls miss their deadlines", "add replicas"},
		{"ignored annotation", func(c *call, _ *callstats.Pool) {
			c.proxyless = true
			c.addShedding(&target{}, &nodecache.Policy{LoadShedding: true})
		}, "has no effect", "correct or remove"},
		{"problem of the pod", func(c *call, _ *callstats.Pool) {
			slow := diagnosis.ClientSlow.Raise("the client is slow").For(diagnosis.Pod("shop/web"))
			e := &Explainer{
				Problems:  func() []diagnosis.Problem { return []diagnosis.Problem{slow} },
				Fallbacks: func(string) callstats.Fallbacks { return callstats.Fallbacks{} },
			}
			e.addProblems(&c.Explanation, "shop/web", nil)
		}, "the client is slow", "short of CPU"},
		{"unclassified fact", func(c *call, _ *callstats.Pool) { c.add(topic{label: "new"}, "text") }, "text", ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			pool, to := callstats.Pool{Namespace: "shop"}, &target{}
			for i := range 200 {
				ip := fmt.Sprint("192.0.2.", i)
				healthy := callstats.Weight{Value: 1, Reason: callstats.WeightHealthy}
				pool.Pods = append(pool.Pods, callstats.PoolPod{Address: ip, Weight: healthy})
				to.endpoints = append(to.endpoints, resources.EndpointView{Address: ip + ":80", Pod: fmt.Sprint("shop/p", i)})
			}
			e := &Explainer{Pools: func(context.Context) []callstats.Pool { return []callstats.Pool{pool} }}
			c := &call{query: &query{Explainer: e}, Call: &Call{Code: codeOK, Do: doNothing}, namespace: "shop"}
			test.arrange(c, &pool)
			c.addWeights(to)
			c.addShedding(to, nil)
			c.conclude()
			if body, err := json.Marshal(c.Call); err != nil || strings.Contains(string(body), "highlights") {
				t.Errorf("without a request for highlights: %s, %v", body, err)
			}
			if got := c.Do.String(); (got == "nothing") != (test.says == "") || !strings.Contains(got, test.next) {
				t.Errorf("the advice is %q, want %q", got, test.next)
			}
			c.setHighlights()
			if len(c.Highlights) != min(len(test.says), 1) {
				t.Fatalf("got %+v, want only %q", c.Highlights, test.says)
			}
			for _, h := range c.Highlights {
				if !h.IsWarning || !strings.Contains(h.Says, test.says) || !strings.Contains(h.Next, test.next) {
					t.Errorf("got %+v, want a warning %q with the step %q", h, test.says, test.next)
				}
			}
		})
	}
}

func TestFailuresKeepAConditionalRemedy(t *testing.T) {
	c := &Call{Code: codeOK, Do: doNothing.unless("the client uses plaintext gRPC", "use TLS")}
	c.Failing = "3 calls failed"
	c.conclude()
	if want := aboutLastFailed.next + "; if the client uses plaintext gRPC, use TLS"; c.Do.phrase != want {
		t.Errorf("got %q, want %q", c.Do.phrase, want)
	}
}
