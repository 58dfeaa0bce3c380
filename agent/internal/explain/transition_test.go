//go:build linux

package explain

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/nodecache"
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
