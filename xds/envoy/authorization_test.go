//go:build integration

package envoy

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
)

func pick[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

var longService = strings.Repeat("long.", 40) + "A"

func randomRules(r *rand.Rand, ports []uint16) (rules authz.Rules) {
	for i := range r.IntN(4) {
		p := authz.New("shop", fmt.Sprint("p", i), pick(r, authz.ModeEnforce, authz.ModeShadow))
		for j := range r.IntN(4) {
			rule := authz.Rule{Name: fmt.Sprint("r", j)}
			for range 1 + r.IntN(2) {
				namespace, id := pick(r, callers...).Namespace, pick(r, callers...)
				rule.Sources = append(rule.Sources, pick(r,
					authz.Source{Workload: &authz.Reference{Namespace: namespace, Name: id.Workload}},
					authz.Source{ServiceAccount: &authz.Reference{Namespace: namespace, Name: id.ServiceAccount}},
					authz.Source{ServiceAccount: &authz.Reference{Namespace: pick(r, namespace, authz.Any), Name: authz.Any}},
				))
			}
			for range r.IntN(3) {
				port := int32(pick(r, ports...))
				rule.Ports = append(rule.Ports, pick(r, port, port, port/10))
			}
			for range r.IntN(3) {
				rule.GRPC = append(rule.GRPC, authz.GRPCService{Service: pick(r, "a.A", "a.A", "b.B", longService), Methods: pick(r, nil, []string{"M"}, []string{"MM", "N"})})
			}
			p.Spec.Rules = append(p.Spec.Rules, rule)
		}
		for j := range r.IntN(3) {
			id := pick(r, callers...)
			p.Spec.HTTPRules = append(p.Spec.HTTPRules, authz.HTTPRule{
				Name:    fmt.Sprint("r", j),
				Sources: []authz.Source{{ServiceAccount: &authz.Reference{Namespace: pick(r, id.Namespace, authz.Any), Name: authz.Any}}},
				Ports:   []int32{int32(pick(r, ports...)), int32(pick(r, ports...))},
				Requests: authz.Requests{
					Methods: pick(r, []string{authz.Any}, []string{http.MethodGet}, []string{http.MethodPost, http.MethodDelete}),
					Paths:   []string{pick(r, "/metrics", "/a.A/*"), pick(r, "/api/*", "/api/*", "/api", "/*")},
				},
			})
		}
		rules = append(rules, p)
	}
	return rules
}

// randomHTTPPath returns a path of up to three further segments, most of which are odd.
func randomHTTPPath(r *rand.Rand) string {
	path := pick(r, "/metrics", "/api", "/api", "/API")
	for range r.IntN(4) {
		path += "/" + pick(r,
			pick(r, "v1", "metrics", "a.b", ".a", "a%20b", "caf%C3%A9", "%E6%97%A5", "a:b", "%61"),
			pick(r, "", ".", "..", "...", "..;", "a;b", "%2e%2E", ".%2e", "..%2f", "..%5C", `..\`, "%252e", "..%20", "..+", "%00", "%0A",
				"%3f", "%23", "%c0%AE", "%E0%80%ae", "%f0%80%80%ae", "%u002e", "%", "%e2%80%A5", "%EF%BC%8e"),
		)
	}
	return path + pick(r, "", "", "", "/", "?", "?x=/../y;z", "?//")
}

func startRandomGuards(t *testing.T, r *rand.Rand) (*guardedServer, []guard) {
	s, all := newGuardedServer(t), make([]guard, 80)
	for i := range all {
		all[i] = guard{rules: randomRules(r, s.ports), permissive: r.IntN(2) == 0}
	}
	s.start(t, all...)
	return s, all
}

func TestEnvoyDecidesAsTheAgentPredicts(t *testing.T) {
	r := testseed.Rand(1, 2)
	s, all := startRandomGuards(t, r)
	seen := map[authz.Result]int{}
	allowedByHTTPRules := 0
	for range 6000 {
		path := pick(r,
			randomHTTPPath(r),
			randomHTTPPath(r),
			pick(r, "/a.A/M", "/a.A/MM", "/a.A/N", "/b.B/M", "/"+longService+"/M"),
			pick(r, "/a.A/../b.B/M", "/b.B/../a.A/M", "/a.A/..%2Fb.B%2FM", "/a.A/..", `/a.A/..\b.B\M`, "/a.A/M?x=1", "/a.A/M?/b.B/M", "/a.A/M;x",
				"/a.A/M/", "/a.A//M", "/a.A/", "/a.A", "/a.AA/M", "/aXA/M", "/a.a/m", "/a.A/%4D", "/"),
		)
		i := r.IntN(len(all))
		c := authz.Call{Caller: pick(r, callers...), Port: pick(r, s.ports...), Path: path}
		c.Method = pick(r, http.MethodGet, http.MethodGet, http.MethodPost, http.MethodDelete)
		header := http.Header{}
		switch r.IntN(10) {
		case 0:
			c.Method = http.MethodGet
			header = http.Header{"Connection": {"upgrade"}, "Upgrade": {"websocket"}}
		case 1:
			c.HasOverride = true
			header.Set(pick(r, authz.OverrideHeaders...), "DELETE")
		case 2, 3, 4, 5:
			c.Method = http.MethodPost
			c.IsGRPC = true
		}
		want, rule := all[i].rules.Decide(c)
		if strings.Contains(rule, "/http:") {
			allowedByHTTPRules++
		}
		wantMessage := ""
		if active, _ := all[i].rules.Active(); want == authz.Refused {
			wantMessage = authz.Refusal(authz.FormatCaller(c.Caller.Workload, c.Caller.URI().String()), path, active.String())
		}
		if got, message := s.call(t, i, c, header); got != want || message != wantMessage {
			text, _ := json.Marshal(all[i].rules)
			t.Fatalf("%+v %v is %s %q, want %s %q, by %s", c, header, got, message, want, wantMessage, text)
		}
		seen[want]++
	}
	if len(seen) != 3 || allowedByHTTPRules < 50 {
		t.Errorf("the cases have only these results: %v; HTTP rules allowed %d", seen, allowedByHTTPRules)
	}
}

func TestInventedMethodsLeaveRoomForOtherCounters(t *testing.T) {
	s := startWithoutRules(t)
	grpc := func(path string) authz.Call {
		return authz.Call{Caller: callers[0], Port: s.ports[0], Path: path, IsGRPC: true}
	}
	s.call(t, closed, grpc("/a.A/M"), nil)
	for i := range callstats.MaxInboundSeries + 10 {
		s.call(t, open, grpc(fmt.Sprint("/a.A/Invented", i)), nil)
	}
	s.call(t, open, grpc("/a.A/M"), nil)
	s.call(t, open, grpc("/a.A/M?x"), nil)
	s.call(t, shadow, grpc("/a.A/M"), nil)
	s.call(t, closed, grpc("/a.A/N"), nil)
	s.call(t, closed, authz.Call{Caller: callers[0], Port: s.ports[0], Path: "/metrics"}, http.Header{})
	defer s.send(t, open, grpc("/a.A/Watch"), nil).Body.Close()

	caller := authz.FormatCaller("web", callers[0].URI().String())
	s.WaitFor(t, time.Minute, func() error {
		counts, rejected := map[callstats.InboundTag]string{}, 0
		for line := range strings.Lines(s.Admin(t, "/stats?format=prometheus&filter=^calls")) {
			name, rest, _ := strings.Cut(strings.TrimSpace(line), `{call="`)
			if tag, count, _ := strings.Cut(rest, `"} `); !strings.Contains(tag, "Invented") {
				counts[callstats.ParseInboundTag(tag)] = count
			}
			if strings.HasSuffix(name, "rejected") {
				rejected++
			}
		}
		for tag, want := range map[callstats.InboundTag]string{
			{Caller: caller, Path: "/a.A/M"}:                                                          "2",
			{Caller: caller, Path: "/a.A/M", Shadow: "denied"}:                                        "1",
			{Caller: caller, Path: "/a.A/M", Enforced: "denied", LogType: "DownstreamEnd", Code: "7"}: "1",
			{Caller: caller, Enforced: "denied", LogType: "DownstreamEnd"}:                            "1",
			{Caller: caller, Path: "/a.A/Watch", LogType: "DownstreamPeriodic", Code: "2"}:            "",
			{Enforced: "denied"}: "3",
		} {
			if got, ok := counts[tag]; !ok || want != "" && got != want {
				return fmt.Errorf("%q is %q, want %q; there are %q", tag, got, want, counts)
			}
		}
		if rejected != callstats.MaxInboundSeries {
			return fmt.Errorf("%d counters of rejected calls", rejected)
		}
		return nil
	})
}
