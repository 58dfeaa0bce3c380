//go:build integration

package hedging_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestOnlyIdempotentMethodsOfHedgedWorkloadsAreSentTwice(t *testing.T) {
	testbed.ForEachClusterMode(t, func(t *testing.T, api string) {
		m, s := testbed.NewRouteNode(t), newServers()
		s.addWorkload(m, "cart", hedged("10ms", cart+"/*"))
		s.addWorkload(m, "plain", nil)
		s.addWorkload(m, "other", hedged("10ms", cart+"/Other"))
		m.Apply()
		e := m.StartSidecar(t, api, "prod/web")
		s.waitHedged(t, "by gRPC service name", e.Conn)
		for _, authority := range []string{"localhost", "cart", "CART.prod:80", "cart.prod.svc", "cart.prod.svc.cluster.local.:80"} {
			s.waitHedged(t, authority, m.DialAuthority(authority))
		}
		s.checkSentOnce(t, "stream", e.Conn, "/"+cart+"/Watch")
		s.checkSentOnce(t, "workload without annotations", m.DialAuthority("plain"), say)
		s.checkSentOnce(t, "unlisted method", m.DialAuthority("other"), say)
		e.CheckInSync()
	})
}

func TestStatusRetriesKeepRetryAnnotations(t *testing.T) {
	m, s := testbed.NewRouteNode(t), newServers()
	with := func(delay, key, value string) map[string]string {
		all := hedged(delay, cart+"/Say")
		all[key] = value
		return all
	}
	// With a delay of a minute, every further attempt is a retry.
	s.addWorkload(m, "cart", hedged("1m", cart+"/Say"))
	s.addWorkload(m, "count", with("1m", annotations.NumRetries, "1"))
	s.addWorkload(m, "conditions", with("1m", annotations.RetryOn, "internal"))
	s.addWorkload(m, "fast", with("10ms", annotations.NumRetries, "1"))
	s.addWorkload(m, "none", with("10ms", annotations.NumRetries, "0"))
	s.addWorkload(m, "waits", with("10ms", annotations.WaitForReady, "5s"))
	m.Apply()
	e := m.StartSidecar(t, "delta", "prod/web")
	for _, c := range []struct {
		authority string
		script    []string
		code      codes.Code
		attempts  int
	}{
		{"cart", []string{unavailable}, codes.OK, 2},
		{"cart", []string{internal}, codes.Internal, 1},
		{"localhost", []string{unavailable, unavailable, unavailable}, codes.Unavailable, 3},
		{"count", []string{unavailable}, codes.OK, 2},
		{"count", []string{unavailable, unavailable}, codes.Unavailable, 2},
		{"conditions", []string{internal, unavailable}, codes.OK, 3},
		{"fast", []string{hang}, codes.OK, 2},
	} {
		if at, err := s.call(t, m.DialAuthority(c.authority), say, testbed.Timeout, c.script...); status.Code(err) != c.code || len(at) != c.attempts {
			t.Errorf("%v: attempts at %v: %v", c, at, err)
		}
	}
	s.checkSentOnce(t, "unlisted method", m.DialAuthority("fast"), "/"+cart+"/Watch")
	s.checkSentOnce(t, "no retries", m.DialAuthority("none"), say)
	s.checkSentOnce(t, "wait-for-ready", m.DialAuthority("waits"), say)
	e.CheckInSync()
}

func TestResetCallIsRetried(t *testing.T) {
	m, s := testbed.NewRouteNode(t), newServers()
	stop := map[string]func(){}
	for _, id := range []string{"cart-1-a", "cart-1-b"} {
		p, server := m.Serve(id, []string{cart}, s.options()...)
		p.Annotations, stop[server.Addr()] = hedged("1m", cart+"/Say"), server.Stop
	}
	m.Apply()
	e := m.StartSidecar(t, "delta", "prod/web")
	var call sync.WaitGroup
	defer call.Wait()
	call.Go(func() {
		if at, err := s.call(t, e.Conn, say, testbed.Timeout, hang); err != nil || len(at) != 2 {
			t.Errorf("attempts at %v: %v", at, err)
		}
	})
	stop[s.waitStarted(t, 1)[0]]()
}

// waitStarted waits until n calls have reached a server, and returns the addresses of their attempts.
func (s *servers) waitStarted(t *testing.T, n int) (all []string) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		if len(s.attempts) < n || slices.ContainsFunc(s.attempts, func(at []string) bool { return len(at) == 0 }) {
			return fmt.Errorf("attempts at %v", s.attempts)
		}
		all = slices.Concat(s.attempts...)
		return nil
	})
	return all
}

func sumOfStats(e *testbed.Sidecar, name string) (sum int) {
	for _, value := range e.Stats(name + "$") {
		n, _ := strconv.Atoi(value)
		sum += n
	}
	return sum
}

func TestCallsBeyondTheBudgetContinueAndCountOnce(t *testing.T) {
	const calls = 40
	m, s := testbed.NewRouteNode(t), newServers()
	s.addWorkload(m, "cart", hedged("1s", cart+"/Say"))
	m.Apply()
	e := m.StartSidecar(t, "delta", "prod/web")
	var all sync.WaitGroup
	defer all.Wait()
	for range calls {
		all.Go(func() {
			if at, err := s.call(t, e.Conn, say, testbed.Timeout, hold, hold, hold); err != nil {
				t.Errorf("attempts at %v: %v", at, err)
			}
		})
	}
	rig.Eventually(t, testbed.Timeout, func() error {
		hedges, denied := sumOfStats(e, "upstream_rq_retry"), sumOfStats(e, "upstream_rq_retry_overflow")
		if hedges == 0 || denied == 0 || hedges+denied < calls {
			return fmt.Errorf("%d hedges, %d denied by the budget", hedges, denied)
		}
		return nil
	})
	close(s.released)
	all.Wait()
	if n := sumOfStats(e, "ejections_enforced_total"); n > 0 {
		t.Errorf("hedges ejected %d pods", n)
	}
	rig.Eventually(t, testbed.Timeout, func() error {
		totals := map[string]uint64{}
		var reports []callstats.Report
		if _, text, err := m.Agent.Get("/calls"); err != nil || json.Unmarshal([]byte(text), &reports) != nil || len(reports) != 1 {
			return fmt.Errorf("/calls: %s: %v", text, err)
		}
		for _, row := range reports[0].Rows {
			for _, o := range row.Outcomes {
				totals[o.Status+o.Reason] += o.Total
			}
		}
		if len(totals) != 1 || totals["OK"] != calls {
			return fmt.Errorf("call metrics: %v", totals)
		}
		return nil
	})
}

func TestSlowCallHasAtMostThreeAttemptsAndKeepsItsDeadline(t *testing.T) {
	m, s := testbed.NewRouteNode(t), newServers()
	s.addWorkload(m, "cart", hedged("10ms", cart+"/Say"))
	m.Apply()
	e := m.StartSidecar(t, "delta", "prod/web")
	s.waitHedged(t, "by gRPC service name", e.Conn)
	for _, conn := range []*grpc.ClientConn{e.Conn, m.DialAuthority("cart")} {
		at, err := s.call(t, conn, say, shortTimeout, hang, hang, hang)
		if status.Code(err) != codes.DeadlineExceeded || len(at) > 3 {
			t.Errorf("attempts at %v: %v", at, err)
		}
	}
}

func TestHedgingStartsWhenAllPodsOptIn(t *testing.T) {
	m, s := testbed.NewRouteNode(t), newServers()
	pods := s.addWorkload(m, "cart", hedged("10ms", cart+"/Say"))
	pods[2].Annotations = nil
	m.Apply()
	e := m.StartSidecar(t, "delta", "prod/web")
	s.checkSentOnce(t, "by gRPC service name", e.Conn, say)
	s.checkSentOnce(t, "by Service name", m.DialAuthority("cart"), say)
	pods[2].Annotations = pods[0].Annotations
	m.Apply()
	s.waitHedged(t, "by gRPC service name", e.Conn)
	s.waitHedged(t, "by Service name", m.DialAuthority("cart"))
	e.CheckInSync()
}

func TestRoutesHedgeIfAllBackendsDo(t *testing.T) {
	m, s := testbed.NewRouteNode(t), newServers()
	s.addWorkload(m, "cart", hedged("10ms", cart+"/*"))
	s.addWorkload(m, "canary", hedged("20ms", cart+"/Say"))
	s.addWorkload(m, "plain", nil)
	const toCart = "backendRefs: [{name: cart, port: 80}"
	for name, rule := range map[string]string{
		"split":   toCart + ", {name: canary, port: 80}], matches: [{method: {service: " + cart + "}}]",
		"mixed":   toCart + ", {name: plain, port: 80}]",
		"cart":    "backendRefs: [{name: plain, port: 80}]",
		"timeout": toCart + "], timeouts: {request: 1s}",
		"per-try": toCart + "], timeouts: {backendRequest: 1m}",
		"retry":   toCart + "], retry: {attempts: 3}",
	} {
		if m.ServiceObjects[name] == nil {
			m.AddService(name)
			m.ServiceObjects[name][0].(*corev1.Service).Spec.ClusterIP = testbed.NextAddr()
		}
		kind := "GRPCRoute"
		if strings.Contains(rule, "timeouts") || name == "retry" {
			kind = "HTTPRoute"
		}
		m.SetRoute(kind, "prod", name, name, "  - {"+rule+"}\n")
	}
	m.Apply()
	e := m.StartSidecar(t, "delta", "prod/web")
	for _, authority := range []string{"split", "timeout"} {
		s.waitHedged(t, authority, m.DialAuthority(authority))
	}
	s.checkSentOnce(t, "stream", m.DialAuthority("timeout"), "/"+cart+"/Watch")
	for _, authority := range []string{"mixed", "cart", "per-try", "retry"} {
		s.checkSentOnce(t, authority, m.DialAuthority(authority), say)
	}
	_, err := s.call(t, m.DialAuthority("timeout"), say, testbed.Timeout, hang, hang, hang)
	if !strings.Contains(status.Convert(err).Message(), "upstream request timeout") {
		t.Errorf("the rule's timeout did not end a hedged call: %v", err)
	}
	e.CheckInSync()
}

func TestHashedCallsAreNotHedgedOnAnyPath(t *testing.T) {
	m, s := testbed.NewRouteNode(t), newServers()
	sharded := hedged("10ms", cart+"/Say")
	sharded[annotations.LoadBalancer] = "hash:call"
	s.addWorkload(m, "cart", sharded)
	s.addWorkload(m, "other", hedged("10ms", cart+"/Say"))
	for name, backends := range map[string]string{
		"routed": "{name: cart, port: 80}",
		"split":  "{name: other, port: 80}, {name: cart, port: 80}",
	} {
		m.AddService(name)
		m.ServiceObjects[name][0].(*corev1.Service).Spec.ClusterIP = testbed.NextAddr()
		m.SetRoute("GRPCRoute", "prod", name, name, "  - {backendRefs: ["+backends+"]}\n")
	}
	m.Apply()
	m.StartSidecar(t, "delta", "prod/web")
	s.waitHedged(t, "without hashing", m.DialAuthority("other"))
	for _, authority := range []string{"localhost", "cart", "routed", "split"} {
		s.checkSentOnce(t, authority, m.DialAuthority(authority), say)
	}
	text, errs, _ := testbed.RunCommand(t, "explain", "workload", "-o", "wide", "prod/cart", "--admin-socket", m.AdminSocket)
	if strings.Count(text, "hedging sends a call to a second pod") != 1 {
		t.Errorf("want one note about the ignored delay:\n%s%s", text, errs)
	}
}
