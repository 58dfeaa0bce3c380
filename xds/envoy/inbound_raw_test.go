//go:build integration

package envoy

import (
	"fmt"
	"maps"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
)

func TestEnvoyDecidesOnRawTunnelsAsTheAgentPredicts(t *testing.T) {
	r := testseed.Rand(5, 6)
	s, all := startRandomGuards(t, r)
	seen, counts := map[authz.Result]int{}, map[callstats.InboundTag]int{}
	for range 600 {
		i := r.IntN(len(all))
		c := s.tunnel(all[i], pick(r, callers...), pick(r, s.ports...))
		tag := callstats.InboundTag{Caller: authz.FormatCaller(c.Caller.Workload, c.Caller.URI().String()), Path: fmt.Sprint(c.Port)}
		want, _ := all[i].rules.Decide(c)
		switch {
		case c.Port == s.ports[2]:
			want, tag.Path = undeclared, ""
		case want == authz.Refused:
			tag.Enforced = "denied"
			counts[callstats.InboundTag{Enforced: "denied"}]++
		case want == authz.ShadowRefused:
			tag.Shadow = "denied"
		}
		if got := s.reaches(t, i, c); got != (want == authz.Allowed || want == authz.ShadowRefused) {
			t.Fatalf("%+v reaches the application: %t, but is %s by %s", c, got, want, all[i].rules)
		}
		seen[want]++
		counts[tag]++
	}
	if got := int(s.accepted.Load()); len(seen) != 4 || got != seen[authz.Allowed]+seen[authz.ShadowRefused] {
		t.Errorf("the application accepted %d connections for the results %v", got, seen)
	}
	s.WaitFor(t, time.Minute, func() error {
		got := map[callstats.InboundTag]int{}
		for line := range strings.Lines(s.Admin(t, "/stats?format=prometheus&filter=^calls")) {
			_, rest, _ := strings.Cut(strings.TrimSpace(line), `{call="`)
			text, count, _ := strings.Cut(rest, `"} `)
			if tag := callstats.ParseInboundTag(text); tag.LogType != "TcpPeriodic" && tag != (callstats.InboundTag{}) {
				n, _ := strconv.Atoi(count)
				tag.LogType = ""
				got[tag] += n
			}
		}
		if !maps.Equal(got, counts) {
			return fmt.Errorf("the counters are %v, want %v", got, counts)
		}
		return nil
	})
}

func TestRawTunnelsFollowTheLargestRules(t *testing.T) {
	s, p := newGuardedServer(t), authz.New("shop", "p", authz.ModeEnforce)
	for range 10 {
		var rule authz.Rule
		for i := range 64 {
			name := &authz.Reference{Namespace: strings.Repeat("n", 63), Name: fmt.Sprintf("%0253d", i)}
			rule.Sources = append(rule.Sources, authz.Source{ServiceAccount: name})
		}
		p.Spec.Rules = append(p.Spec.Rules, rule)
	}
	p.Spec.Rules[9].Sources[63].ServiceAccount = &authz.Reference{Namespace: "shop", Name: "web"}
	s.start(t, guard{rules: authz.Rules{p}})
	for i, caller := range callers {
		if got := s.reaches(t, 0, authz.Call{Caller: caller, Port: s.ports[0]}); got != (i == 0) {
			t.Errorf("%+v reaches the application: %t", caller, got)
		}
	}
}
