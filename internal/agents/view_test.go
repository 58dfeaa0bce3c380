package agents_test

import (
	"context"
	"encoding/json"
	"errors"
	"net/url"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/agents"
)

// respondWith returns a cluster in which nodes n1 and n2 have these responses to an endpoint.
func respondWith(e *adminapi.Endpoint, n1, n2 string) *nodes {
	return &nodes{answers: map[string]map[string]any{
		"n1": {e.Path: json.RawMessage(n1)},
		"n2": {e.Path: json.RawMessage(n2)},
	}}
}

func TestMergingKeepsUnknownFields(t *testing.T) {
	const early, late = `"at":"2026-01-01T00:00:00Z"`, `"at":"2026-01-02T00:00:00Z"`
	for _, test := range []struct {
		endpoint     *adminapi.Endpoint
		n1, n2, want string // want is the end of the response
	}{
		{adminapi.Owners, `[{"future":1}]`, `[]`, `[{"future":1}]`},
		{adminapi.Proxies, `[{"future":1},{}]`, `[{"z":2,"a":3}]`,
			`[{"agent":"n1","future":1},{"agent":"n1"},{"agent":"n2","z":2,"a":3}]`},
		{adminapi.Calls, `[{"rows":[{"future":1}]}]`, `[]`, `[{"agent":"n1","rows":[{"future":1}]}]`},
		{adminapi.Peers, `[{"state":"idle"}]`, `[{"future":1}]`, `[{"agent":"n2","future":1}]`},
		{adminapi.Status, `{"future":1}`, `{}`, `[{"agent":"n1","future":1},{"agent":"n2"}]`},
		{adminapi.Decisions, `[{` + late + `,"future":1}]`, `[{` + early + `}]`, `[{"agent":"n1",` + late + `,"future":1}]`},
		{adminapi.Nodes, `[{"node":"n1","future":1}]`, `[{"node":"n1","future":1}]`, `,"future":1}]`},
		{adminapi.ExplainPod, `{"other_node":"n2"}`, `{"future":1}`, `{"future":1}`},
		{adminapi.UnusedMethods, `{"future":1}`, `{}`, `{"silent":[],"unanswered":["old"],"future":1}`},
	} {
		v := agents.View{Client: respondWith(test.endpoint, test.n1, test.n2)}
		got, err := v.Do(t.Context(), test.endpoint, url.Values{"last": {"1"}})
		if err != nil || !strings.HasSuffix(string(got), test.want) {
			t.Errorf("%s: got %s, %v\nwant %s", test.endpoint.Path, got, err, test.want)
		}
	}
}

func TestEveryEndpointIsMergedAndRestrictedAsTheTableSpecifies(t *testing.T) {
	query := url.Values{"name": {"shop/a"}, "from": {"shop/a"}, "namespace": {"shop"}}
	for _, e := range adminapi.All() {
		for _, namespace := range []string{"", "shop"} {
			cluster := &nodes{}
			_, err := (&agents.View{Client: cluster, Namespace: namespace}).Do(t.Context(), e, query)
			isDenied := e.Merge != adminapi.NodeOnly && namespace != "" && e.Restrict == nil
			isSent := e.Merge != adminapi.NodeOnly && !isDenied
			if errors.Is(err, agents.ErrForbidden) != isDenied || (len(cluster.asked) > 0) != isSent {
				t.Errorf("%s in namespace %q: sent %q, and got %v", e.Path, namespace, cluster.asked, err)
			}
		}
	}
}

// If the user could choose the namespace that the agent filters by, the result would reveal hidden parties.
func TestNamespaceOverridesTheUsersParameter(t *testing.T) {
	cluster := respondWith(adminapi.CallHistory, `{}`, `{}`)
	v := agents.View{Client: cluster, Namespace: "shop"}
	_, err := v.Do(t.Context(), adminapi.CallHistory, url.Values{"only": {"billing"}})
	if err != nil || len(cluster.asked) != 1 || cluster.asked[0] != "n1 /calls/history?only=shop" {
		t.Errorf("sent %q, and got %v", cluster.asked, err)
	}
}

func TestExplanationThatTheAgentDidNotRestrictIsWithheld(t *testing.T) {
	v := agents.View{Client: respondWith(adminapi.ExplainService, `{"verdict":"billing"}`, `{}`), Namespace: "shop"}
	if got, err := v.Do(t.Context(), adminapi.ExplainService, nil); err == nil {
		t.Errorf("got %s, want an error", got)
	}
}

// interrupted is a cluster whose requests the user cancels.
type interrupted struct {
	*nodes
	cancel context.CancelFunc
}

func (i interrupted) Get(ctx context.Context, _ agents.Agent, _ string, _ url.Values) ([]byte, error) {
	i.cancel()
	return nil, ctx.Err()
}

func TestCanceledRequestsBlameNoAgent(t *testing.T) {
	for _, e := range []*adminapi.Endpoint{adminapi.Owners, adminapi.Calls, adminapi.RecentCalls, adminapi.Nodes} {
		ctx, cancel := context.WithCancel(t.Context())
		v := agents.View{
			Client: interrupted{&nodes{}, cancel},
			Warn:   func(text string) { t.Errorf("%s: warning %q", e.Path, text) },
		}
		if _, err := v.Do(ctx, e, url.Values{}); !errors.Is(err, context.Canceled) {
			t.Errorf("%s: got %v, want a canceled request", e.Path, err)
		}
	}
}
