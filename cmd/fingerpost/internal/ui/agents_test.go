package ui_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// agents fakes the admin API endpoints that the page uses.
type agents struct {
	mu       sync.Mutex
	reports  []callstats.Report
	calls    []callstats.Call
	pools    []callstats.Pool // nil: the agents are too old to serve pools
	warnings []string
	err      error
	asked    []string // paths with their queries
}

func (a *agents) client(warn func(string)) adminapi.Client { return client{a, warn} }

type client struct {
	*agents
	warn func(string)
}

func (a client) Do(_ context.Context, e *adminapi.Endpoint, query url.Values) ([]byte, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.asked = append(a.asked, e.Path+"?"+query.Encode())
	for _, text := range a.warnings {
		if a.warn != nil {
			a.warn(text)
		}
	}
	if a.err != nil {
		return nil, a.err
	}
	var v any
	switch e {
	case adminapi.Calls:
		v = a.reports
	case adminapi.RecentCalls:
		q, err := callstats.ParseRecentQuery(query)
		if err != nil {
			return nil, err
		}
		v = slices.DeleteFunc(slices.Clone(a.calls), func(c callstats.Call) bool { return !q.Matches(&c) })
	case adminapi.Pools:
		if a.pools == nil {
			return nil, errors.New("the agent is too old")
		}
		v = a.pools
	case adminapi.ExplainCall:
		v = agent.Explanation{
			Verdict: "FAILING: 46 of 121 calls in the last minute failed with UNAVAILABLE. Configuration: " + query.Get("from") + " calling " + query.Get("path") + ": OK: routed to 1 endpoint of ReplicaSet/payment-58d9c7",
			Facts: []agent.Fact{
				{What: "reported", Says: "121 calls to shop.v1.Payment/Charge in the last minute, 46 failed: UNAVAILABLE, connection failed; reported by the sidecars of Deployment/checkout"},
				{What: "endpoint", Says: "10.1.4.17:8080, pod shop/payment-58d9c7-x2k4p"},
				{What: "do", Says: "the service: nothing is listening on 10.1.4.17:8080 (pod shop/payment-58d9c7-x2k4p); check that the server is running, and check its address and port"},
			},
		}
	default:
		return nil, errors.New("no agent answers " + e.Path)
	}
	return json.Marshal(v)
}

// set modifies the responses.
func (a *agents) set(change func(*agents)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	change(a)
}

// row returns one minute of calls to a method, some of which failed.
func row(caller, callee callstats.Party, method string, calls, failed uint64) callstats.Row {
	r := callstats.Row{Caller: caller, Callee: callee, Method: method}
	r.Outcomes = []callstats.Outcome{{Status: "OK", Total: 50 * calls, Minute: calls - failed}}
	if failed > 0 {
		r.Outcomes = append(r.Outcomes, callstats.Outcome{Status: "UNAVAILABLE", ReasonCode: callstats.ReasonConnectionFailed, Total: 3 * failed, Minute: failed})
	}
	buckets := make([]uint64, len(callstats.Bounds)+1)
	buckets[2], buckets[4], buckets[6] = calls*7/10, calls*2/10, calls-calls*7/10-calls*2/10
	r.Latency = callstats.Latency{Buckets: buckets}
	return r
}

func workload(namespace, name string) callstats.Party {
	return callstats.Party{Namespace: namespace, Workload: "Deployment/" + name}
}

// shop returns the agents of a small cluster in which payments fail.
func shop() *agents {
	web, mobile, cart, catalog := workload("front", "web"), workload("front", "mobile-api"), workload("shop", "cart"), workload("shop", "catalog")
	checkout, payment, shipping, stock := workload("shop", "checkout"), workload("shop", "payment"), workload("shop", "shipping"), workload("shop", "stock")
	search, mail, risk, ledger := workload("shop", "search"), workload("platform", "mail"), workload("platform", "risk"), workload("platform", "ledger")
	rows := []callstats.Row{
		row(web, catalog, "shop.v1.Catalog/List", 9120, 0), row(web, cart, "shop.v1.Cart/Get", 5400, 0), row(web, cart, "shop.v1.Cart/Add", 610, 0),
		row(web, checkout, "shop.v1.Checkout/Place", 182, 34), row(web, search, "shop.v1.Search/Query", 2210, 3),
		row(mobile, catalog, "shop.v1.Catalog/List", 3300, 0), row(mobile, cart, "shop.v1.Cart/Get", 1500, 0), row(mobile, checkout, "shop.v1.Checkout/Place", 71, 12),
		row(search, catalog, "shop.v1.Catalog/Get", 2600, 0), row(cart, stock, "shop.v1.Stock/Check", 6000, 0), row(cart, catalog, "shop.v1.Catalog/Get", 5900, 0),
		row(checkout, payment, "shop.v1.Payment/Charge", 121, 46), row(checkout, payment, "shop.v1.Payment/Methods", 240, 0),
		row(checkout, shipping, "shop.v1.Shipping/Quote", 205, 0), row(checkout, stock, "shop.v1.Stock/Reserve", 207, 0),
		row(payment, risk, "platform.v1.Risk/Score", 75, 0), row(payment, ledger, "platform.v1.Ledger/Append", 75, 0),
		row(shipping, mail, "platform.v1.Mail/Send", 0, 0),
	}
	unreached := row(shipping, callstats.Party{}, "shop.v1.Carrier/Track", 18, 18)
	unreached.Service, unreached.Outcomes[1].ReasonCode = "shop/carrier", callstats.ReasonNoHealthyEndpoint
	for i := range rows { // checkout returns this error itself because payment fails
		if rows[i].Callee == checkout {
			rows[i].Outcomes[1].ReasonCode = ""
		}
	}
	at := func(second int) time.Time { return time.Date(2026, 11, 3, 14, 2, second, 0, time.Local) }
	unreached.LastFailure = at(39)
	a := &agents{reports: []callstats.Report{
		{Agent: "node-1", At: at(42), Rows: append(rows, unreached)},
		{Agent: "node-2"},
	}, warnings: []string{"the agent on node node-3 did not respond: context deadline exceeded"}}
	for i := range uint64(6) {
		caller, callee := checkout, payment
		caller.Pod, callee.Pod = "checkout-6f7d9b-q8zwn", "payment-58d9c7-x2k4p"
		a.calls = append(a.calls, callstats.Call{
			Agent: "node-1", ID: i, Time: at(int(5 + 7*i)), Caller: caller, Callee: callee,
			Address: "10.1.4.17:8080", Authority: "payment.shop:8080", Service: "shop/payment", Method: "shop.v1.Payment/Charge",
			Status: "UNAVAILABLE", ReasonCode: callstats.ReasonConnectionRefused, Attempts: 8, Seconds: 0.41 + float64(i)/100, Deadline: 1,
		})
	}
	for i, caller := range []callstats.Party{web, mobile} {
		a.calls = append(a.calls, callstats.Call{
			Agent: "node-1", ID: uint64(10 + i), Time: at(41), Caller: caller, Callee: checkout,
			Method: "shop.v1.Checkout/Place", Status: "UNAVAILABLE", Message: "payment is not available, try again later",
		})
	}
	return a
}

// large returns the agents of a cluster with 1,000 workloads and 5,000 connections. Each of 40 teams has five tiers of
// five workloads, which call the next tier and the workloads of four platform teams. In ten teams a connection fails.
func large() *agents {
	name := func(team, i int) callstats.Party {
		return workload(fmt.Sprintf("team-%02d", team), fmt.Sprintf("service-%03d", 25*team+i))
	}
	var rows []callstats.Row
	for team := range 40 {
		for i := range 25 {
			for j := range 5 {
				callee, failed := name(team, 5*(i/5+1)+(i+j)%5), uint64(0)
				if j > 2 || i >= 20 {
					callee = name(team%4, 20+(i+j)%5)
				}
				if team%4 == 0 && i == 7 && j == 0 {
					failed = uint64(10 + team)
				}
				rows = append(rows, row(name(team, i), callee, fmt.Sprintf("team%02d.v1.Service/Do", team), uint64(100+25*team+i), failed))
			}
		}
	}
	return &agents{reports: []callstats.Report{{Rows: rows}}}
}
