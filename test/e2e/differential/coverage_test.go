//go:build integration

package differential_test

import (
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/annotations"
)

func historiesOf(node uint64) (all []history) {
	for i := range uint64(historiesPerNode) {
		all = append(all, generate(node*historiesPerNode+i+1))
	}
	return all
}

func TestHistoryDependsOnlyOnItsSeed(t *testing.T) {
	if !reflect.DeepEqual(historiesOf(0), historiesOf(0)) {
		t.Error("the same seeds gave different histories")
	}
}

func TestEveryNodeHasEveryPairOfOptions(t *testing.T) {
	for node := range uint64(8) {
		histories := historiesOf(node)
		for i, a := range optionTable {
			for _, b := range optionTable[:i] {
				hasBoth := func(h history) bool { return h.options.has(a.option) && h.options.has(b.option) }
				if got, want := slices.ContainsFunc(histories, hasBoth), a.key != b.key; got != want {
					t.Errorf("node %d combines %s with %s: %t, want %t", node, a.option, b.option, got, want)
				}
			}
		}
		if !slices.ContainsFunc(histories, func(h history) bool { return len(h.options) == 0 }) {
			t.Errorf("node %d has no history with the default settings", node)
		}
	}
}

func TestEveryTrafficAnnotationIsAnOption(t *testing.T) {
	known := []string{annotations.Services, annotations.Export, annotations.IdempotentMethods} // discovery; part of hedging
	// Histories have no overload, and shedding is meant to differ from kube-proxy.
	known = append(known, annotations.LoadShedding)
	for _, row := range optionTable {
		known = append(known, row.key)
	}
	for _, key := range annotations.Keys {
		if key.On == annotations.OnPod|annotations.OnService && !slices.Contains(known, key.Name) {
			t.Errorf("%s is not generated: add it to optionTable, and check its promise", key.Name)
		}
	}
}

func TestDefaultSeedsReachTheRareSituations(t *testing.T) {
	seen, events := map[string]bool{}, eventsOf(0)
	note := func(situation string, holds bool) { seen[situation] = seen[situation] || holds }
	for _, h := range historiesOf(0) {
		plain, empty := h.route == "", h.startsEmpty
		for _, e := range []event{agentStops, agentIsKilled, agentHangs} {
			note(fmt.Sprint("a first call after ", e), events[h.firstRound] == e && plain && !empty && !h.options.has(upstreams))
		}
		for _, f := range []family{ipv4, ipv6, dualStack, ipv4Server} {
			note(string(f), h.family == f)
		}
		for i, r := range h.rounds {
			empty = r.change == scaleToZero || empty && r.change != scaleUp
			healthy, waits := events[i].isHealthy(), plain && h.options.has(waitForReady)
			note("a rollout without an agent", r.change == rollout && events[i].agentIsDown())
			isSilent := r.change == rollout && events[i].agentIsDown()
			note("silent pods and a short deadline", isSilent && h.deadline < time.Second)
			note("silent pods and a long deadline", isSilent && h.deadline > time.Second)
			note("silent pods behind a route", isSilent && !plain)
			note("silent pods with hashing", isSilent && h.options.has(hashing, affinity))
			note("silent pods in two IP families", isSilent && (h.family == dualStack || h.family == ipv4Server))
			note("a mishap behind a route", r.mishap != "" && !plain)
			for _, m := range []mishap{unreadyPods, wrongSelector, deletion, recreation, newLeader} {
				note(string(m), r.mishap == m)
			}
			note("a failover", r.change == scaleToZero && healthy && h.hasStandby && plain && !waits)
			note("a call that waits for a pod", r.change == scaleUp && healthy && waits)
			for _, c := range r.calls {
				note("a compressed call without a pod", c.Encoding == customEncoding && empty && healthy && waits)
				note("an invalid request header", c.RequestHeader != "" && !c.NewConnection && !empty && healthy)
				note("an invalid response header", c.ResponseHeader != "" && !empty && healthy)
				note("a hashed burst", h.maxStreams > 0 && c.Parallel > int(h.maxStreams) && h.options.has(hashing, affinity))
				note("a routed WebSocket", c.Kind == webSocket && !plain && !empty && healthy)
			}
		}
	}
	for situation, reached := range seen {
		if !reached {
			t.Errorf("no history has this situation: %s", situation)
		}
	}
}
