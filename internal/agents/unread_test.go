package agents_test

import (
	"context"
	"errors"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/internal/notify"
)

// scripted is a cluster whose responses come from a function. An empty response never arrives.
type scripted struct {
	all     []agents.Agent
	respond func(node, path string) (string, error)
}

func (s scripted) Agents(context.Context) ([]agents.Agent, error) { return s.all, nil }

func (s scripted) Get(ctx context.Context, a agents.Agent, path string, _ url.Values) ([]byte, error) {
	body, err := s.respond(a.Node, path)
	if body == "" && err == nil {
		<-ctx.Done()
		err = ctx.Err()
	}
	return []byte(body), err
}

func TestEveryViewNamesTheNodesThatItCouldNotRead(t *testing.T) {
	all := []agents.Agent{
		{Node: "good", Ready: true}, {Node: "hung", Ready: true}, {Node: "refusing", Ready: true},
		{Node: "starting", Pod: "s"}, {Node: "typo", Down: "no image"},
	}
	want := []string{
		"the agent on node hung did not respond: timed out; set a longer --request-timeout, or run fingerpost nodes",
		"the agent on node refusing did not respond: not synced",
		"node typo has no ready agent: no image",
		"node starting has no ready agent: pod s is not ready",
		"node tainted has no ready agent: the DaemonSet has no pod there",
	}
	for e, body := range map[*adminapi.Endpoint]string{
		adminapi.Calls: "[]", adminapi.RecentCalls: "[]", adminapi.Pools: "[]", adminapi.Proxies: "[]",
		adminapi.TLS: "[]", adminapi.Paths: "[]", adminapi.Peers: "[]", adminapi.Decisions: "[]",
		adminapi.Status: "{}", adminapi.InboundCalls: "{}", adminapi.UnusedMethods: "{}",
	} {
		cluster := scripted{all, func(node, path string) (string, error) {
			switch {
			case node == "hung":
				return "", nil
			case node == "refusing":
				return "", &agents.RefusedError{Text: "not synced"}
			case path == adminapi.Nodes.Path:
				return `[{"node":"starting","lacks_agent":true},{"node":"tainted","lacks_agent":true},` +
					`{"node":"typo","lacks_agent":true},{"node":"windows"}]`, nil
			}
			return body, nil
		}}
		synctest.Test(t, func(t *testing.T) {
			start, got := time.Now(), []string(nil)
			v := agents.View{Client: cluster, Warn: func(text string) { got = append(got, text) }}
			if _, err := v.Do(t.Context(), e, nil); err != nil || !slices.Equal(got, want) || time.Since(start) != 5*time.Second {
				t.Errorf("%s: %v after %s, with the warnings\n%s", e.Path, err, time.Since(start), strings.Join(got, "\n"))
			}
		})
	}
}

func TestViewsDoNotWaitForANodeThatJustDied(t *testing.T) {
	for _, e := range []*adminapi.Endpoint{adminapi.Calls, adminapi.Services} {
		synctest.Test(t, func(t *testing.T) {
			start, all := time.Now(), []agents.Agent{{Node: "dead", Ready: true}, {Node: "good", Ready: true}}
			v := agents.View{Client: scripted{all, func(node, path string) (string, error) {
				switch {
				case node == "dead":
					return "", nil
				case path == adminapi.Nodes.Path && time.Since(start) > 1500*time.Millisecond:
					return `[{"node":"dead","agents":"lost"}]`, nil
				}
				return "[]", nil
			}}}
			if _, err := v.Do(t.Context(), e, nil); err != nil || time.Since(start) != 2*time.Second {
				t.Errorf("%s: %v after %s, want a response after 2s", e.Path, err, time.Since(start))
			}
		})
	}
}

func TestExplanationBlamesTheCallersAgent(t *testing.T) {
	for want, other := range map[string]agents.Agent{
		"the caller's node n2 has no ready agent: no image":                       {Node: "n2", Down: "no image"},
		"the caller's node n2 has no ready agent: pod a is not ready":             {Node: "n2", Pod: "a"},
		"the caller's node n2 has no ready agent: the DaemonSet has no pod there": {Node: "n3"},
		"the agent on the caller's node n2 did not respond":                       {Node: "n2", Ready: true},
	} {
		v := &agents.View{Client: scripted{[]agents.Agent{{Node: "n1", Ready: true}, other}, func(node, _ string) (string, error) {
			if node != "n1" {
				return "", errors.New("connection refused")
			}
			return `{"verdict":"unknown","other_node":"n2","from":"shop/web","path":"/a.B/C"}`, nil
		}}}
		got, err := adminapi.Get[struct{ Verdict string }](t.Context(), v, adminapi.ExplainCall, nil)
		if err != nil || got.Verdict != "shop/web calling /a.B/C: may fail: "+want {
			t.Errorf("got %q, %v; want the cause %q", got.Verdict, err, want)
		}
	}
}

func TestUnscheduledAgentCountsUnlessItsPredecessorRuns(t *testing.T) {
	onNode := corev1.NodeSelectorRequirement{Key: "metadata.name", Operator: corev1.NodeSelectorOpIn, Values: []string{"full"}}
	pending := agents.NewAgent(&corev1.Pod{Spec: corev1.PodSpec{Affinity: &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{
		RequiredDuringSchedulingIgnoredDuringExecution: &corev1.NodeSelector{
			NodeSelectorTerms: []corev1.NodeSelectorTerm{{MatchFields: []corev1.NodeSelectorRequirement{onNode}}},
		},
	}}}})
	if pending.Node != "full" || pending.Down == "" {
		t.Errorf("got %+v, want an agent that is down on node full", pending)
	}
	old := agents.Agent{Node: "full", Pod: "old", Ending: true}
	if got := agents.OnePerNode([]agents.Agent{pending, old, {}}); !slices.Equal(got, []agents.Agent{old}) {
		t.Errorf("got %+v, want only the old agent", got)
	}
}

func TestSlowAgentsAreReadWithALongerTimeout(t *testing.T) {
	const untraced = `{"other_node":"slow","from":"shop/web"}`
	for _, c := range []struct {
		endpoint       *adminapi.Endpoint
		body           string
		timeout, delay time.Duration
		isRead         bool
	}{
		{adminapi.Calls, "[]", 0, 8 * time.Second, false},
		{adminapi.Calls, "[]", time.Minute, 50 * time.Second, true},
		{adminapi.Calls, "[]", time.Minute, 70 * time.Second, false},
		{adminapi.Nodes, "[]", time.Minute, 50 * time.Second, true},
		{adminapi.ExplainCall, untraced, 0, 15 * time.Second, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			all, warning := []agents.Agent{{Node: "good", Ready: true}, {Node: "slow", Ready: true}}, ""
			cluster := delayed{scripted{all, func(_, _ string) (string, error) { return c.body, nil }}, c.delay}
			v := agents.View{Client: cluster, Timeout: c.timeout, Warn: func(text string) { warning = text }}
			_, err := v.Do(t.Context(), c.endpoint, nil)
			if err != nil || (warning == "") != c.isRead || !c.isRead && !strings.Contains(warning, "--request-timeout") {
				t.Errorf("%s after %s, with the timeout %s: %v, %q", c.endpoint.Path, c.delay, c.timeout, err, warning)
			}
		})
	}
}

// delayed delays the responses of the node "slow".
type delayed struct {
	scripted
	delay time.Duration
}

func (d delayed) Get(ctx context.Context, a agents.Agent, path string, query url.Values) ([]byte, error) {
	if a.Node == "slow" && !notify.Sleep(ctx, d.delay) {
		return nil, ctx.Err()
	}
	return d.scripted.Get(ctx, a, path, query)
}
