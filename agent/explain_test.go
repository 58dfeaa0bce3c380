package agent_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/agent/collect"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/xds/ads/socket"
)

// The workload's services were discovered earlier, so the pod still receives calls.
func TestExplainPodNamesAPortThatRefusesConnections(t *testing.T) {
	w := newWiredAgent(t)
	var refuses atomic.Bool
	w.config.Tune(func(o *collect.Options) {
		w.dir = o.Directory
		o.Dial, o.Budget = func(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
			if refuses.Load() {
				return nil, syscall.ECONNREFUSED
			}
			return w.pods.dial(ctx, addr)
		}, collect.Budget{Wall: soon, Connect: soon}
	})
	w.api.put(w.pod(1, 0))
	w.start()
	waitExplained := func(want string) {
		t.Helper()
		rig.Eventually(t, soon, func() error {
			var e agent.Explanation
			if err := getJSON(w.ownAdminSocket(), "/explain/pod?name=prod/race1-1-0", &e); err != nil {
				return err
			}
			if !strings.HasPrefix(e.Verdict, "prod/race1-1-0 "+want) {
				return fmt.Errorf("explain pod says %q, want %q", e.Verdict, want)
			}
			return nil
		})
	}
	waitExplained("serves race.S1")

	refuses.Store(true)
	c := http.Client{Timeout: soon, Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return socket.Dial(ctx, w.ownAdminSocket())
	}}}
	resp, err := c.PostForm("http://agent/recollect", url.Values{"owner": {"prod/race1-1"}})
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()
	waitExplained("receives calls to race.S1, but they fail: connections to port 50051 of pod prod/race1-1-0 (" + podIP(1, 0) + ") are refused (observed during discovery at ")
}

func TestExplainCallWithoutACallerNamesTheNamespace(t *testing.T) {
	s := newTestNode(t)
	s.start()
	rig.Eventually(t, soon, func() error {
		var e agent.CallExplanation
		if err := getJSON(s.ownAdminSocket(), "/explain/call?authority=cart&path=/shop.Cart/Get", &e); err != nil {
			return err
		}
		want := agent.Fact{What: "caller", Says: "no pod specified with --from; resolving names in namespace default"}
		if len(e.Facts) == 0 || e.Facts[0] != want {
			return fmt.Errorf("facts are %v, want %v first", e.Facts, want)
		}
		return nil
	})
}

func TestSetFailingReplacesTheAgentsSummary(t *testing.T) {
	const configured = "shop/cart-a serves shop.Cart"
	var e agent.Explanation
	e.Verdict = configured
	for _, step := range []struct{ summary, want string }{
		{"1 of 2 calls failed", "FAILING: 1 of 2 calls failed. Configuration: " + configured},
		{"5 of 9 calls failed", "FAILING: 5 of 9 calls failed. Configuration: " + configured},
		{"", configured},
	} {
		if e.SetFailing(step.summary); e.Verdict != step.want || e.Failing != step.summary {
			t.Errorf("SetFailing(%q): got %+v, want verdict %q", step.summary, e, step.want)
		}
	}
}

func TestExplanationsNoteIgnoredAnnotations(t *testing.T) {
	w := newWiredAgent(t)
	pod := w.pod(1, 0)
	pod.Annotations = map[string]string{"fingerpost.dev/load-shedding": "True"}
	service, slice := w.service(1, pod)
	w.api.put(pod)
	w.api.put(service)
	w.api.put(slice)
	w.start()
	for _, query := range []string{"service?name=race.S1", "service?name=prod/race1", "workload?name=prod/race1"} {
		rig.Eventually(t, soon, func() error {
			var e agent.Explanation
			err := getJSON(w.ownAdminSocket(), "/explain/"+query, &e)
			if err == nil && !strings.Contains(fmt.Sprint(e.Facts), `load-shedding: "True" is ignored`) {
				err = fmt.Errorf("%s: facts are %v", query, e.Facts)
			}
			return err
		})
	}
}

func TestExplainNamesTheRolloutOfAnUnreadyPod(t *testing.T) {
	w := newWiredAgent(t)
	pod := w.pod(1, 0)
	pod.Labels, pod.Status.Conditions[0].Status = map[string]string{"rollouts-pod-template-hash": "1"}, "False"
	w.api.put(pod)
	w.start()
	for _, query := range []string{
		"pod?name=prod/race1-1-0", "workload?name=prod/Rollout/race1", "workload?name=prod/Deployment/race1",
	} {
		rig.Eventually(t, soon, func() error {
			var e agent.Explanation
			if err := getJSON(w.ownAdminSocket(), "/explain/"+query, &e); err != nil || !strings.Contains(fmt.Sprint(e), "Rollout/race1") {
				return fmt.Errorf("%s: %v, %v", query, e, err)
			}
			return nil
		})
	}
}
