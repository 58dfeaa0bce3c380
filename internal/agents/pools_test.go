package agents_test

import (
	"reflect"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestPoolsOfANamespaceHideOtherNamespaces(t *testing.T) {
	type pods = []callstats.PoolPod
	demotion := &callstats.Demotion{Reason: callstats.DemotedSlow}
	own := callstats.PoolPod{Callee: cart, Address: "10.0.0.1", Calls: 1, Demotion: demotion}
	foreign := callstats.PoolPod{Callee: pay, Address: "10.0.0.2", Calls: 10, Failures: 1, Demotion: demotion}
	own.Weight = callstats.Weight{Value: 0.1, Reason: callstats.WeightSlow}
	foreign.Weight = own.Weight
	podless := callstats.PoolPod{Address: "192.0.2.1", Calls: 100}
	hidden := func(calls, failures float64) callstats.PoolPod {
		return callstats.PoolPod{Callee: callstats.Party{Hidden: true}, Calls: calls, Failures: failures}
	}
	n := &nodes{answers: map[string]map[string]any{
		"n1": {"/calls/pools": []callstats.Pool{
			{Node: "n1", Namespace: "shop", Service: "shop/cart", Port: 80, Pods: pods{own, podless}},
			{Node: "n1", Namespace: "shop", Service: "billing/pay", Port: 80, Pods: pods{foreign, foreign, podless}},
		}},
		"n2": {"/calls/pools": []callstats.Pool{
			{Node: "n2", Namespace: "billing", Service: "shop/cart", Port: 80, Pods: pods{own}},
			{Node: "n2", Namespace: "billing", Service: "billing/alias", Port: 80, Pods: pods{foreign, own}},
			{Node: "n2", Namespace: "billing", Service: "billing/pay", Port: 80, Pods: pods{foreign, podless}},
			{Node: "n2", Namespace: "billing", GRPCService: "x.Pay", Pods: pods{foreign}},
			{Node: "n2", Namespace: "billing", GRPCService: "x.Cart", Departed: pods{foreign, own}},
		}},
	}}
	want := []callstats.Pool{
		{Node: "n1", Namespace: "shop", Service: "shop/cart", Port: 80, Pods: pods{own, podless}},
		{Node: "n1", Namespace: "shop", Service: "billing/pay", Port: 80, Pods: pods{hidden(120, 2)}},
		{Node: "n2", Service: "shop/cart", Port: 80, Pods: pods{own}},
		{Node: "n2", Pods: pods{own, hidden(10, 1)}},
		{Node: "n2", GRPCService: "x.Cart", Departed: pods{own, hidden(10, 1)}},
	}
	var warnings []string
	v := &agents.View{Client: n, Namespace: "shop", Warn: func(text string) { warnings = append(warnings, text) }}
	if got, text := get[[]callstats.Pool](t, v, "/calls/pools"); !reflect.DeepEqual(got, want) {
		t.Errorf("got %s\nwant %+v", text, want)
	}
	if len(warnings) != 1 || !strings.Contains(warnings[0], "too old to serve /calls/pools") {
		t.Errorf("warnings %q", warnings)
	}
}

func TestZonesOfAnotherNamespacesPodsAreHidden(t *testing.T) {
	n := &nodes{answers: map[string]map[string]any{"n1": {"/calls": []callstats.Report{{Rows: []callstats.Row{
		{Caller: pay, Callee: cart, CrossZone: new(0.5)},
		{Caller: cart, Callee: pay, CrossZone: new(0.5)},
	}}}}}}
	got, text := get[[]callstats.Report](t, &agents.View{Client: n, Namespace: "shop", Warn: func(string) {}}, "/calls")
	if rows := got[0].Rows; rows[0].CrossZone == nil || rows[1].CrossZone != nil {
		t.Errorf("got %s, want cross_zone only for the calls to cart", text)
	}
}
