package calls_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/agent/internal/balance"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// Each call takes a second, and ends at 10.0.0.3.
func TestHiddenAttemptsReachTheLoadBalancer(t *testing.T) {
	n := newNode(t)
	n.addHedgedPod("hedged", 5)
	observe := observing(n)
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		attempts  string
		lastStart time.Duration
		want      []string
	}{
		"one attempt":         {"10.0.0.3", 0, nil},
		"a retry":             {"10.0.0.4,10.0.0.3", 20 * ms, []string{"10.0.0.4 failed 20ms"}},
		"retried at one pod":  {"10.0.0.3,10.0.0.3", 20 * ms, []string{"10.0.0.3 failed 20ms"}},
		"a hedge that won":    {"10.0.0.5,10.0.0.3", 101 * ms, []string{"10.0.0.5 lost 1s"}},
		"two hedges":          {"10.0.0.5,10.0.0.5,10.0.0.3", 200 * ms, []string{"10.0.0.5 lost 1s", "10.0.0.5 lost 900ms"}},
		"a hedge that lost":   {"10.0.0.3,10.0.0.5", 0, nil},
		"a hedged pod failed": {"10.0.0.5,10.0.0.3", 2 * ms, []string{"10.0.0.5 failed 2ms"}},
		"not an address":      {"/run/unknown.sock,10.0.0.3", 20 * ms, nil},
		"too many":            {strings.Repeat("10.0.0.4,", 30) + "10.0.0.3", 8 * ms, slices.Repeat([]string{"10.0.0.4 failed 1ms"}, 8)},
	} {
		if got := describeHidden(observe(entryWithAttempts(time.Second, c.attempts, c.lastStart))); !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

// With few pods, a hedge can go to a pod that already has an attempt. No attempt fails here, so for any sequence of
// pods and any winner, exactly the attempts before the winner have lost.
func TestRepeatedHedgesAreNotFailures(t *testing.T) {
	n := newNode(t)
	n.addHedgedPod("cart", 3)
	n.addHedgedPod("hedged", 5)
	observe := observing(n)
	for sequence := range 1 << 3 {
		var attempts, want []string
		for i := range 3 {
			attempts = append(attempts, []string{"10.0.0.3", "10.0.0.5"}[sequence>>i&1])
		}
		for winner, addr := range attempts {
			start := time.Duration(winner) * hedgeDelay
			if addr == "10.0.0.3" {
				got := describeHidden(observe(entryWithAttempts(time.Second, strings.Join(attempts, ","), start)))
				if !slices.Equal(got, want) {
					t.Errorf("attempt %d of %v wins: %q, want %q", winner, attempts, got, want)
				}
			}
			want = append(want, fmt.Sprint(addr, " lost ", time.Second-start))
		}
	}

	got := describeHidden(observe(entryWithAttempts(hedgeDelay/2, "10.0.0.3,10.0.0.5,10.0.0.3", 4*time.Millisecond)))
	if want := []string{"10.0.0.3 failed 2ms", "10.0.0.5 failed 2ms"}; !slices.Equal(got, want) {
		t.Errorf("a call that is too short for a hedge: %q, want %q", got, want)
	}
}

func TestOnlyTheLastAttemptHasAFirstResponse(t *testing.T) {
	e := entryWithAttempts(time.Second, "10.0.0.4,10.0.0.3", 20*time.Millisecond)
	e.CommonProperties.TimeToFirstUpstreamRxByte = durationpb.New(25 * time.Millisecond)
	got := observing(newNode(t))(e)
	if len(got) != 2 || got[0].FirstResponse != 5*time.Millisecond || got[1].FirstResponse != 0 {
		t.Errorf("got %+v, want a first response after 5ms, and a hidden attempt without a response", got)
	}
}

const hedgeDelay = 100 * time.Millisecond

func (n *node) addHedgedPod(name string, number int) {
	p := pod("n1", name, number)
	p.Annotations = map[string]string{annotations.HedgeDelay: hedgeDelay.String()}
	n.store.Upsert(kube.Convert(p))
}

// entryWithAttempts returns a call that ends at 10.0.0.3, with an attempt that began at start.
func entryWithAttempts(took time.Duration, attempts string, start time.Duration) *accesslog.HTTPAccessLogEntry {
	e := entry(took, "", "0", nil)
	list := structpb.NewStringValue(strings.ReplaceAll(attempts, ",", ":80,") + ":80")
	e.CommonProperties.Metadata = &corev3.Metadata{FilterMetadata: map[string]*structpb.Struct{
		callstats.AttemptsMetadata: {Fields: map[string]*structpb.Value{callstats.AttemptsKey: list}},
	}}
	e.CommonProperties.TimeToFirstUpstreamTxByte = durationpb.New(start)
	return e
}

func describeHidden(attempts []balance.Call) (got []string) {
	for _, a := range attempts {
		if a.Hidden {
			outcome := map[balance.Outcome]string{balance.Failed: "failed", balance.Canceled: "lost"}[a.Outcome]
			got = append(got, fmt.Sprint(a.Addr, " ", outcome, " ", a.Duration))
		}
	}
	return got
}
