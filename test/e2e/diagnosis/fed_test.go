//go:build integration

package diagnosis_test

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// feed has edits for the responses of a healthy agent. Each may be nil.
type feed struct {
	status func(*agent.Status)
	client func(*agent.ProxyView)
	calls  func(*callstats.Report)
	pools  func(*[]callstats.Pool)
}

// fakeAgent is an admin socket in front of a real agent. While it is feeding, it edits the facts in the responses, and
// derives the problems with the agent's own functions.
type fakeAgent struct {
	feed
	t         *testing.T
	real      *testbed.Agent
	isFeeding atomic.Bool
}

// startFed returns a scene whose cause starts feeding, and whose remedy stops it.
func startFed(s *shop, explained string, f feed) *scene {
	fake := &fakeAgent{feed: f, t: s.t, real: s.agent}
	node := *s.Node
	node.AdminSocket = s.AdminSocket + ".fake"
	listener, err := net.Listen("unix", node.AdminSocket)
	must(s.t, err)
	server := &http.Server{Handler: fake}
	go func() { _ = server.Serve(listener) }()
	s.t.Cleanup(func() { server.Close() })
	return &scene{
		target: localTarget(&node, explained),
		cause:  func() { fake.isFeeding.Store(true) },
		remedy: func() { fake.isFeeding.Store(false) },
	}
}

func (f *fakeAgent) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if f.isFeeding.Load() {
		if response := f.edited(r.URL.Path); response != nil {
			_ = json.NewEncoder(w).Encode(response)
			return
		}
	}
	code, body, err := f.real.Get(r.URL.RequestURI())
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	w.WriteHeader(code)
	_, _ = w.Write([]byte(body))
}

// edited returns the response for a path, or nil if it has no edits.
func (f *fakeAgent) edited(path string) any {
	switch path {
	case adminapi.Status.Path:
		return f.editedStatus()
	case adminapi.Proxies.Path:
		return f.editedClients()
	case adminapi.Calls.Path:
		reports := fetch[[]callstats.Report](f, path)
		for i := range reports {
			reports[i].Problems = f.editedStatus().Problems
			apply(f.calls, &reports[i])
		}
		return reports
	case adminapi.Pools.Path:
		pools := fetch[[]callstats.Pool](f, path)
		apply(f.pools, &pools)
		return pools
	}
	return nil
}

func (f *fakeAgent) editedStatus() agent.Status {
	s := fetch[agent.Status](f, adminapi.Status.Path)
	s.Problems = nil
	apply(f.status, &s)
	problems := append(s.Problems, s.Health().AgentProblems()...)
	for _, c := range f.editedClients() {
		for _, p := range c.Problems {
			problems = append(problems, p.For(diagnosis.Subject{Namespace: "prod", Workload: web.Workload, Pod: "web-1-a"}))
		}
	}
	s.Problems = diagnosis.Merge(problems)
	return s
}

func (f *fakeAgent) editedClients() []agent.ProxyView {
	clients := fetch[[]agent.ProxyView](f, adminapi.Proxies.Path)
	for i := range clients {
		c := &clients[i]
		apply(f.client, c)
		c.Problems = nil
		c.Problems = c.Diagnose()
	}
	return clients
}

// fetch runs in a handler, so it must not end the test.
func fetch[T any](f *fakeAgent, path string) (response T) {
	_, body, err := f.real.Get(path)
	if err == nil {
		err = json.Unmarshal([]byte(body), &response)
	}
	if err != nil {
		f.t.Errorf("GET %s: %v", path, err)
	}
	return response
}

func apply[T any](edit func(*T), to *T) {
	if edit != nil {
		edit(to)
	}
}

func fedStatus(edit func(*agent.Status)) func(*testing.T) *scene {
	return func(t *testing.T) *scene { return startFed(startShop(t), "", feed{status: edit}) }
}

func closedGate(s *agent.Status) {
	s.Gate = "closed"
	s.Reason = "discovery is pending for 1 revision"
}

func openTunnel(s *agent.Status) {
	s.Failures = []agent.Failure{{Feature: health.Authorization, Message: "failed to close a denied tunnel"}}
}

func noRelays(s *agent.Status)     { s.Source.PodWatch = string(health.Fallback) }
func lostNode(s *agent.Status)     { s.NodesLost = []string{"n2"} }
func notReadyNode(s *agent.Status) { s.NodesNotReadyAnswering = []string{"n2"} }

func failedComponent(s *agent.Status) {
	s.Components[health.Calls] = health.Off(health.Error, "no space left on device")
}

func degradedComponent(s *agent.Status) {
	s.Components[health.Scale] = health.On(health.Degraded, "each agent watches all pods")
}

func startingComponent(s *agent.Status) {
	s.Components[health.Redirect] = health.Off(health.Starting, "waiting for the previous agent")
}

func undersizedSidecar(s *agent.Status) {
	s.Components[health.Sizing] = health.On(health.Degraded, "1 sidecar uses more CPU than it requests")
	s.Problems = append(s.Problems, diagnosis.SidecarUndersized.Raise("the sidecar needs more CPU than it requests"))
}

func fedBypass(reason string) func(*testing.T) *scene {
	return func(t *testing.T) *scene {
		s := startShop(t)
		s.connectWeb()
		const destination = "10.96.0.1:80"
		bypassing := fmt.Appendf(nil, `[{"destination": %q, "connections": 2, "reason": %q, "cause": "they are older"}]`,
			destination, reason)
		fed := startFed(s, "workload prod/web", feed{client: func(c *agent.ProxyView) {
			if err := json.Unmarshal(bypassing, &c.Bypassing); err != nil { // the type is internal
				t.Error(err)
			}
		}})
		fed.says = []string{"2 connections to " + destination}
		return fed
	}
}

var (
	web  = callstats.Party{Namespace: "prod", Workload: "Deployment/web"}
	cart = callstats.Party{Namespace: "prod", Workload: "Deployment/cart"}
)

func fedCalls(edit func(*callstats.Report)) func(*testing.T) *scene {
	return func(t *testing.T) *scene {
		fed := startFed(startShop(t), explainCart, feed{calls: edit})
		fed.says = []string{"cart"}
		return fed
	}
}

// successfulCalls returns a row with 100 calls in the last minute.
func successfulCalls() callstats.Row {
	return callstats.Row{
		Caller:   web,
		Callee:   cart,
		Service:  "prod/cart",
		Method:   cartService + "/Say",
		Outcomes: []callstats.Outcome{{Status: callstats.StatusOK, Total: 100, Minute: 100}},
	}
}

func rateLimitedCalls(r *callstats.Report) {
	limited := callstats.Outcome{Status: "RESOURCE_EXHAUSTED", Total: 20, Minute: 20}
	limited.SetReason(callstats.Reason{Code: callstats.ReasonOf(callstats.RateLimited)})
	calls := successfulCalls()
	calls.Outcomes = append(calls.Outcomes, limited)
	r.Rows = append(r.Rows, calls)
}

func onlyFailedCalls(r *callstats.Report) {
	calls := successfulCalls()
	calls.Outcomes[0].Status = callstats.StatusInternal
	r.Rows = append(r.Rows, calls)
}

func plaintextCalls(r *callstats.Report) {
	calls := successfulCalls()
	calls.ClusterIPFallbacks = 20
	calls.PlaintextFallbacks = 20
	r.Rows = append(r.Rows, calls)
}

func refusedConnections(r *callstats.Report) {
	row := callstats.ConnectionRow{}
	row.ConnectionKey = callstats.ConnectionKey{Caller: web, Callee: cart, Service: "prod/cart", Port: 5432}
	row.Failed = map[string]callstats.Count{callstats.ConnectionRefused: {Total: 20, Minute: 20}}
	r.Connections = append(r.Connections, row)
}

func fedImpairedPod(t *testing.T) *scene {
	pod := callstats.PoolPod{Callee: cart, Weight: callstats.Weight{Value: 0.4, Reason: callstats.WeightSlow}}
	pod.Callee.Pod = "cart-1-c"
	pool := callstats.Pool{Node: "n1", Namespace: "prod", Service: "prod/cart", Port: 80, Pods: []callstats.PoolPod{pod}}
	fed := startFed(startShop(t), explainCart, feed{pools: func(all *[]callstats.Pool) { *all = append(*all, pool) }})
	fed.says = []string{"prod/cart-1-c", "40%"}
	return fed
}
