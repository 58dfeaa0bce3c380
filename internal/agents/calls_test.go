package agents_test

import (
	"context"
	"encoding/json"
	"errors"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

// nodes answers for the agents of a cluster, by node and path. A node that is missing has an agent of an earlier
// release.
type nodes struct {
	answers map[string]map[string]any

	// mu protects asked.
	mu    sync.Mutex
	asked []string // NODE PATH?QUERY
}

func (n *nodes) Agents(context.Context) ([]agents.Agent, error) {
	return []agents.Agent{{Node: "n1", Ready: true}, {Node: "n2", Ready: true}, {Node: "old"}}, nil
}

func (n *nodes) Get(_ context.Context, a agents.Agent, path string, query url.Values) ([]byte, error) {
	n.mu.Lock()
	n.asked = append(n.asked, a.Node+" "+path+"?"+query.Encode())
	n.mu.Unlock()
	answer, ok := n.answers[a.Node][path]
	if !ok {
		return nil, &agents.RefusedError{Text: adminapi.UnknownPath}
	}
	return json.Marshal(answer)
}

var (
	web  = callstats.Party{Namespace: "shop", Workload: "Deployment/web", Pod: "web-1-a"}
	cart = callstats.Party{Namespace: "shop", Workload: "Deployment/cart", Pod: "cart-1-a"}
	pay  = callstats.Party{Namespace: "billing", Workload: "Deployment/pay", Pod: "pay-1-a", Zone: "billing-zone"}
)

func newNodes() *nodes {
	start := time.Date(2026, 12, 1, 10, 0, 0, 0, time.UTC)
	call := func(id uint64, second int, caller, callee callstats.Party, service string) callstats.Call {
		return callstats.Call{
			ID: id, Time: start.Add(time.Duration(second) * time.Second), Caller: caller, Callee: callee, Service: service, Authority: service,
			Address: "10.0.0.1:1", Cluster: callee.Namespace + "/x.Y", Method: "x.Y/Z", Status: "OK",
		}
	}
	row := func(caller, callee callstats.Party, service string) callstats.Row {
		return callstats.Row{Caller: caller, Callee: callee, Service: service, Method: "x.Y/Z", Outcomes: []callstats.Outcome{{Status: "OK", Minute: 1, Total: 1}}}
	}
	silent := func(client string) []callstats.Silent {
		return []callstats.Silent{{Client: client, Reason: "its bootstrap is of an earlier release; restart the pod"}}
	}
	use := func(caller, callee callstats.Party) callstats.Use {
		return callstats.Use{Caller: caller, Callee: callee, Method: "x.Y/Z", First: "2026-11-03", Last: "2026-12-01"}
	}
	unused := callstats.Unused{Since: "2026-11-03", Days: 30, Methods: []callstats.UnusedMethod{{Callee: cart, Method: "x.Y/Old"}, {Callee: pay, Method: "x.Y/Older"}}}
	history := callstats.History{Since: "2026-11-03", Uses: []callstats.Use{use(web, cart), use(web, pay), use(pay, pay)}}
	first, second := unused, unused
	first.Silent, second.Silent, second.Methods = silent("shop/old-1"), silent("billing/old-2"), nil
	return &nodes{answers: map[string]map[string]any{
		"n1": {
			"/calls": []callstats.Report{{Since: start, Silent: silent("shop/old-1"), Rows: []callstats.Row{
				row(web, cart, "shop/cart"), row(web, pay, "billing/pay"), row(web, callstats.Party{}, "shop/gone"),
			}}},
			"/calls/recent":  []callstats.Call{call(1, 1, web, cart, "shop/cart"), call(2, 5, web, pay, "billing/pay")},
			"/calls/history": history, "/calls/unused": first,
		},
		"n2": {
			"/calls": []callstats.Report{{Since: start, Silent: silent("billing/old-2"), Rows: []callstats.Row{
				row(pay, cart, "billing/alias"), row(pay, pay, "billing/pay"), row(pay, callstats.Party{}, "shop/cart"),
			}}},
			"/calls/recent":  []callstats.Call{call(1, 3, pay, cart, "billing/alias"), call(2, 4, pay, pay, "billing/pay")},
			"/calls/history": history, "/calls/unused": second,
		},
	}}
}

func get[T any](t *testing.T, v *agents.View, path string) (answer T, text string) {
	t.Helper()
	u, err := url.Parse(path)
	if err != nil {
		t.Fatal(err)
	}
	body, err := v.Do(t.Context(), endpointAt(u.Path), u.Query())
	if err != nil {
		t.Fatalf("%s: %v", path, err)
	}
	if err := json.Unmarshal(body, &answer); err != nil {
		t.Fatalf("%s: %v in %s", path, err, body)
	}
	return answer, string(body)
}

func TestReportsOfAllNodesAreMerged(t *testing.T) {
	var warnings []string
	v := &agents.View{Client: newNodes(), Warn: func(text string) { warnings = append(warnings, text) }}
	reports, _ := get[[]callstats.Report](t, v, "/calls")
	if len(reports) != 2 || reports[0].Agent != "n1" || reports[1].Agent != "n2" || len(reports[1].Rows) != 3 {
		t.Errorf("%+v", reports)
	}
	if len(warnings) != 1 || !strings.Contains(warnings[0], "node old did not respond: the agent is too old to serve /calls") {
		t.Errorf("warnings %q", warnings)
	}
	calls, _ := get[[]callstats.Call](t, v, "/calls/recent")
	var order []string
	for _, c := range calls {
		order = append(order, c.Agent+" "+c.Time.Format("05"))
	}
	if want := []string{"n1 01", "n2 03", "n2 04", "n1 05"}; !slices.Equal(order, want) {
		t.Errorf("calls %q, want %q", order, want)
	}
	if u, _ := get[callstats.Unused](t, v, "/calls/unused?days=30"); len(u.Methods) != 2 || len(u.Silent) != 2 {
		t.Errorf("%+v", u)
	}
	if h, _ := get[callstats.History](t, v, "/calls/history"); len(h.Uses) != 3 {
		t.Errorf("%+v", h)
	}
}

func TestNamespaceShowsNothingOfOtherNamespaces(t *testing.T) {
	v := &agents.View{Client: newNodes(), Namespace: "shop"}
	reports, reportText := get[[]callstats.Report](t, v, "/calls")
	if len(reports[0].Rows) != 3 || len(reports[0].Silent) != 1 || len(reports[1].Rows) != 2 || len(reports[1].Silent) != 0 {
		t.Errorf("%s", reportText)
	}
	if r := reports[1].Rows[1]; !r.Caller.Hidden || r.Service != "shop/cart" {
		t.Errorf("a call from another namespace that reached no endpoint: %+v", r)
	}
	calls, callText := get[[]callstats.Call](t, v, "/calls/recent")
	if len(calls) != 3 {
		t.Errorf("%s", callText)
	}
	_, historyText := get[callstats.History](t, v, "/calls/history")
	_, unusedText := get[callstats.Unused](t, v, "/calls/unused")
	for _, text := range []string{reportText, callText, historyText, unusedText} {
		// What a pod of the namespace dialled is no secret to its developers.
		text = strings.ReplaceAll(text, `"service":"billing/pay"`, "")
		text = strings.ReplaceAll(text, `"authority":"billing/pay"`, "")
		if strings.Contains(text, "billing") || strings.Contains(text, "pay") {
			t.Errorf("another namespace is shown: %s", text)
		}
	}
	if calls, text := get[[]callstats.Call](t, v, "/calls/recent?workload=billing/pay"); len(calls) != 0 {
		t.Errorf("a filter tells the hidden workload: %s", text)
	}
	if _, err := v.Do(t.Context(), adminapi.RecentCalls, url.Values{"tap": {"billing/pay-1-a"}}); !errors.Is(err, agents.ErrForbidden) {
		t.Errorf("a pod of another namespace is tapped: %v", err)
	}
}

func TestTapAsksOnlyTheNodesThatItNames(t *testing.T) {
	n := newNodes()
	get[[]callstats.Call](t, &agents.View{Client: n}, "/calls/recent?tap=shop/web-1-a&node=n1&since=10s")
	if want := []string{"n1 /calls/recent?since=10s&tap=shop%2Fweb-1-a"}; !slices.Equal(n.asked, want) {
		t.Errorf("asked %q, want %q", n.asked, want)
	}
	if _, err := (&agents.View{Client: n}).Do(t.Context(), adminapi.RecentCalls, url.Values{"node": {"n9"}}); err == nil || err.Error() != "no agent is running on node n9" {
		t.Errorf("%v", err)
	}
}

// endpointAt returns the endpoint with a path.
func endpointAt(path string) *adminapi.Endpoint {
	return adminapi.All()[slices.IndexFunc(adminapi.All(), func(e *adminapi.Endpoint) bool { return e.Path == path })]
}

func TestReceivedCallsAreSummedOverNodes(t *testing.T) {
	answer := map[string]any{adminapi.InboundCalls.Path: authz.Report{
		Workloads:  []authz.Workload{{Name: cart.Workload, Pods: 3, Reporting: 1}},
		Rows:       []authz.Row{{Workload: cart.Workload, Caller: mtls.Identity{Namespace: "billing", Workload: "pay"}, Counts: authz.Counts{Refused: 2}}},
		CallerRows: []authz.Row{{Workload: cart.Workload, Caller: mtls.Identity{Namespace: "billing", Workload: "job"}}},
	}}
	v := agents.View{Client: &nodes{answers: map[string]map[string]any{"n1": answer, "n2": answer}}}
	for _, v.Namespace = range []string{"", "shop"} {
		body, err := v.Do(t.Context(), adminapi.InboundCalls, url.Values{"namespace": {"shop"}})
		var r authz.Report
		if err := errors.Join(err, json.Unmarshal(body, &r)); err != nil {
			t.Fatal(err)
		}
		if r.Rows[0].Refused != 4 || r.Workloads[0].Pods != 3 || r.Workloads[0].Reporting != 2 || !slices.Equal(r.Unanswered, []string{"old"}) ||
			len(r.CallerRows) != 1 || strings.Contains(string(body), "billing") != (v.Namespace == "") {
			t.Errorf("the view of namespace %q has %s", v.Namespace, body)
		}
	}
	if _, err := v.Do(t.Context(), adminapi.InboundCalls, url.Values{"namespace": {"billing"}}); !errors.Is(err, agents.ErrForbidden) {
		t.Errorf("of another namespace: %v", err)
	}
}
