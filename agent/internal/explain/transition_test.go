//go:build linux

package explain

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/kernel"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

func TestOnlyALastingExclusionIsAWarning(t *testing.T) {
	pod := func(age time.Duration, state nodecache.PodState, reason string) *kube.Record {
		return &kube.Record{Pod: nodecache.Pod{Created: time.Now().Add(-age), State: state, Reason: reason}}
	}
	for _, test := range []struct {
		name        string
		pod         *kube.Record
		wantWarning bool
	}{
		{"only in the EndpointSlice", nil, false},
		{"starting", pod(time.Second, nodecache.Absent, nodecache.ReasonNotReady), false},
		{"draining", pod(time.Hour, nodecache.Draining, ""), false},
		{"terminating", pod(time.Hour, nodecache.Absent, nodecache.ReasonTerminating), false},
		{"finished", pod(time.Hour, nodecache.Absent, kube.ReasonSucceeded), false},
		{"failed", pod(time.Hour, nodecache.Absent, kube.ReasonFailed), true},
		{"not ready", pod(time.Hour, nodecache.Absent, nodecache.ReasonNotReady), true},
	} {
		c := &call{Call: &Call{}}
		c.addAbsent(&target{}, "pod ", "shop/cart-a", "n1", "a reason").expectIf(isStartingOrStopping(test.pod))
		c.setHighlights()
		if len(c.Highlights) != 1 || c.Highlights[0].IsWarning != test.wantWarning {
			t.Errorf("%s: got %+v, want one row with warning=%t", test.name, c.Highlights, test.wantWarning)
		}
	}
}

func TestCallIsNotPredictedUntilARestartIsComplete(t *testing.T) {
	for _, test := range []struct {
		name             string
		agentAge, podAge time.Duration
		isSynced         bool
		tls              nodecache.TLSMode
		want             bool
	}{
		{"syncing", time.Second, time.Hour, false, nodecache.TLSDisabled, true},
		{"syncing for too long", time.Minute, time.Hour, false, nodecache.TLSDisabled, false},
		{"the pod knew no earlier agent", time.Second, 0, false, nodecache.TLSDisabled, false},
		{"reconnecting", time.Second, time.Hour, true, nodecache.TLSPermissive, true},
		{"disconnected for too long", time.Minute, time.Hour, true, nodecache.TLSPermissive, false},
		{"no sidecar", time.Second, time.Hour, true, nodecache.TLSDisabled, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			e := &Explainer{
				Started:       time.Now().Add(-test.agentAge),
				NotReady:      func() string { return "" },
				KnowsAllNames: func() bool { return test.isSynced },
			}
			caller := &kube.Record{Pod: nodecache.Pod{Created: time.Now().Add(-test.podAge), TLS: test.tls}}
			c := &call{query: &query{Explainer: e}, Call: &Call{}, caller: caller}
			if cause := c.explainRestart(); (cause != "") != test.want {
				t.Errorf("%s: got the cause %q, want one: %t", test.name, cause, test.want)
			}
		})
	}
}

func TestBackendIsInFlightOnlyBriefly(t *testing.T) {
	backend := xds.ID{Type: xds.Cluster, Name: "backend/shop/cart/80"}
	for _, test := range []struct {
		name  string
		state ads.HoldingState
		age   time.Duration
		want  bool
	}{
		{"queued", ads.Waiting, 0, true},
		{"queued behind an unanswered response", ads.Waiting, ackTime, false},
		{"just sent", ads.Sent, ackTime - 1, true},
		{"never acknowledged", ads.Sent, ackTime, false},
		{"just rejected", ads.Rejected, 0, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := &call{mode: resources.OnDemand}
			h := &ads.Holding{State: test.state, Since: time.Now().Add(-test.age)}
			if got := c.isBackendInFlight(backend, h); got != test.want {
				t.Errorf("%s: got %t, want %t", test.name, got, test.want)
			}
		})
	}
}

func TestCallIsNotPredictedByAnAgentThatHasReleasedRedirection(t *testing.T) {
	for _, test := range []struct {
		name  string
		state health.State
		from  string
		want  bool
	}{
		{"closing the programs", health.OK, "shop/web", true},
		{"released", health.ByOtherAgent, "shop/web", true},
		{"no caller", health.ByOtherAgent, "", false},
		{"failed", health.Off(health.Error, "not permitted"), "shop/web", false},
	} {
		e := &Explainer{Health: &health.Registry{}}
		e.Redirection = kernel.NewRedirection(kernel.Options{Health: e.Health, Logger: slog.New(slog.DiscardHandler)}, "")
		e.Health.Set(health.Redirect, test.state)
		c := &call{query: &query{Explainer: e}, Call: &Call{From: test.from}}
		if cause := c.explainHandover(); (cause != "") != test.want {
			t.Errorf("%s: got the cause %q, want one: %t", test.name, cause, test.want)
		}
	}
}
