//go:build integration

package plugin_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

// nodes reaches agents through their admin sockets. A nil agent is unreachable.
type nodes map[string]*testbed.Agent

func (ns nodes) Agents(context.Context) (all []agents.Agent, _ error) {
	for node, a := range ns {
		all = append(all, agents.Agent{Node: node, Pod: "agent-" + node, Ready: a != nil})
	}
	slices.SortFunc(all, func(a, b agents.Agent) int { return strings.Compare(a.Node, b.Node) })
	return all, nil
}

func (ns nodes) Get(_ context.Context, a agents.Agent, path string, query url.Values) ([]byte, error) {
	if ns[a.Node] == nil {
		return nil, errors.New("connection refused")
	}
	code, body, err := ns[a.Node].Get(path + "?" + query.Encode())
	if err == nil && code != http.StatusOK {
		err = &agents.RefusedError{Text: strings.TrimSpace(body)}
	}
	return []byte(body), err
}

// startNodes starts the agents of nodes n1 and n2; the agent of n3 is unreachable. Namespace prod has the workloads web
// on n1, which exports to vault, and cart on n2. Namespace vault has keeper, which exports money.Transfer to prod, and
// hoard, which exports nothing.
func startNodes(t *testing.T) nodes {
	t.Helper()
	w := testbed.NewManifest(t)
	web, _ := w.Serve("web-1-a", []string{"shop.Web"})
	web.Annotations = map[string]string{"fingerpost.dev/export-to": "vault"}
	cart, _ := w.Serve("cart-1-a", []string{"shop.Cart"})
	cart.Spec.NodeName = "n2"
	w.Objects = append(testbed.NewService("web", 1, "grpc", web), testbed.NewService("cart", 2, "grpc", cart)...)
	hoard, _ := w.Serve("hoard-1-a", []string{"money.Secret"})
	keeper, _ := w.Serve("keeper-1-a", []string{"money.Transfer"})
	for _, p := range []*corev1.Pod{hoard, keeper} {
		p.Namespace, p.Spec.NodeName = "vault", "n2"
	}
	keeper.Annotations = map[string]string{"fingerpost.dev/export-to": "prod"}
	for _, o := range testbed.NewService("keeper", 3, "grpc", keeper) {
		switch o := o.(type) {
		case *corev1.Service:
			o.Namespace, o.Spec.ClusterIP = "vault", "10.96.0.77"
		case *discoveryv1.EndpointSlice:
			o.Namespace = "vault"
		}
		w.Objects = append(w.Objects, o)
	}
	w.Write()
	all := nodes{"n3": nil}
	for _, node := range []string{"n1", "n2"} {
		s := testbed.NewNode(t)
		all[node] = s.StartAgent(t, "--source", w.Source(), "--node-name", node, "--export-from", "prod,vault")
		all[node].WaitReady()
		for _, id := range map[string][]string{"n1": {"prod/web-1-a"}, "n2": {"prod/cart-1-a", "vault/keeper-1-a"}}[node] {
			c := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: id}})
			c.MustSubscribe(xds.Cluster)
			c.WaitCluster(strings.Split(id, "/")[0] + "/" + map[string]string{"prod": "shop.Web", "vault": "money.Secret"}[strings.Split(id, "/")[0]])
		}
	}
	return all
}

func getRows(t *testing.T, v *agents.View, path string, query url.Values) []map[string]any {
	t.Helper()
	body, err := v.Do(t.Context(), endpointAt(path), query)
	if err != nil {
		t.Fatalf("%s: %v", path, err)
	}
	var rows []map[string]any
	if err := json.Unmarshal(body, &rows); err != nil {
		t.Fatalf("%s: %v in %s", path, err, body)
	}
	return rows
}

func TestViewAnswersForAllNodesAndNamesAgentsThatDoNotAnswer(t *testing.T) {
	t.Parallel()
	var warnings []string
	v := &agents.View{Client: startNodes(t), Warn: func(text string) { warnings = append(warnings, text) }}

	clients := map[any]any{}
	for _, p := range getRows(t, v, "/proxies", nil) {
		clients[p["id"]] = p["agent"]
	}
	if want := map[any]any{"prod/web-1-a": "n1", "prod/cart-1-a": "n2", "vault/keeper-1-a": "n2"}; fmt.Sprint(clients) != fmt.Sprint(want) {
		t.Errorf("clients are %v, want %v", clients, want)
	}
	if want := []string{"the agent on node n3 did not respond: connection refused"}; !slices.Equal(warnings, want) {
		t.Errorf("warnings are %q, want %q", warnings, want)
	}
	if rows := getRows(t, v, "/status", nil); len(rows) != 2 || rows[0]["node"] != "n1" || rows[1]["agent"] != "n2" {
		t.Errorf("status has %v", rows)
	}

	warnings = nil
	if rows := getRows(t, v, "/owners", nil); len(rows) != 4 || warnings != nil {
		t.Errorf("there are %d owners, and warnings %q", len(rows), warnings)
	}
	last := ""
	for _, d := range getRows(t, v, "/decisions", url.Values{"last": {"5"}}) {
		if at := d["at"].(string); at < last {
			t.Errorf("the decision of %s is behind that of %s", at, last)
		} else {
			last = at
		}
	}

	for _, id := range []string{"prod/web-1-a", "prod/cart-1-a"} {
		body, err := v.Do(t.Context(), adminapi.ExplainCall, url.Values{"from": {id}, "path": {"/shop.Cart/Say"}})
		if err != nil || !strings.Contains(string(body), "connected since") {
			t.Errorf("a call of %s is not explained by the agent of its node: %v, %s", id, err, body)
		}
	}
	if _, err := v.Do(t.Context(), adminapi.ExplainPod, url.Values{"name": {"prod/none"}}); err == nil || err.Error() != "pod prod/none not found" {
		t.Errorf("the error for a missing pod is %v", err)
	}
	if body, err := v.Do(t.Context(), adminapi.Wait, url.Values{"service": {"shop.Cart"}}); err != nil || !strings.Contains(string(body), "node n3: the agent did not respond") {
		t.Errorf("wait says %s, %v", body, err)
	}
}

// The user has access to namespace prod only, and must not see the name of namespace vault, its workloads or its
// addresses.
func TestViewOfANamespaceHasNothingOfOthers(t *testing.T) {
	t.Parallel()
	all := startNodes(t)
	cluster, prod := &agents.View{Client: all}, &agents.View{Client: all, Namespace: "prod"}
	secrets := []string{"vault", "keeper", "hoard", "10.96.0.77"}
	for _, s := range getRows(t, cluster, "/services", nil) {
		if s["namespace"] == "vault" {
			address := s["endpoints"].([]any)[0].(map[string]any)["address"].(string)
			secrets = append(secrets, strings.Split(address, ":")[0])
		}
	}
	if len(secrets) < 6 {
		t.Fatal("vault serves nothing")
	}
	from := func(authority, path string) url.Values {
		return url.Values{"from": {"prod/web-1-a"}, "authority": {authority}, "path": {path}}
	}
	for _, q := range []struct {
		path  string
		query url.Values
		// says is text that the restricted response must still contain.
		says string
	}{
		{"/services", nil, "shop.Cart"},
		{"/owners", nil, "ReplicaSet/cart-1"},
		{"/proxies", nil, "prod/web-1-a"},
		{"/paths", nil, "prod/web-1-a"},
		{"/decisions", nil, "ReplicaSet/cart-1"},
		{"/explain/service", url.Values{"name": {"money.Transfer"}}, "exported to prod by another namespace"},
		{"/explain/service", url.Values{"name": {"money.Secret"}}, "is not served"},
		{"/explain/service", url.Values{"name": {"shop.Web"}}, "cluster prod/shop.Web"}, // exported to the clients of vault
		{"/explain/call", from("127.0.0.1", "/money.Transfer/Say"), "money.Transfer was found"},
		{"/explain/call", from("127.0.0.1", "/money.Secret/Say"), `"code":"UNIMPLEMENTED"`},
		{"/explain/call", from("keeper.vault:80", "/money.Transfer/Say"), "requires on-demand clusters"}, // which is the message
		{"/explain/call", from("10.96.0.77:80", "/money.Transfer/Say"), `"message":""`},
		{"/explain/call", from("keeper:80", "/money.Transfer/Say"), "no Service or headless Service pod has this name"}, // did you mean keeper.vault?
	} {
		answers := map[*agents.View]string{}
		for _, v := range []*agents.View{cluster, prod} {
			body, err := v.Do(t.Context(), endpointAt(q.path), q.query)
			if err != nil {
				t.Errorf("%s %v: %v", q.path, q.query, err)
			}
			answers[v] = string(body)
			if authority := q.query.Get("authority"); authority != "" { // the user's own input is not secret
				answers[v] = strings.NewReplacer(authority, "", "keeper.prod:80", "", "Service vault/keeper requires", "it requires").Replace(answers[v])
			}
		}
		if !strings.Contains(answers[prod], q.says) {
			t.Errorf("%s %v does not say %s: %s", q.path, q.query, q.says, answers[prod])
		}
		names := func(answer string) bool {
			return slices.ContainsFunc(secrets, func(s string) bool { return strings.Contains(answer, s) })
		}
		if !names(answers[cluster]) {
			t.Errorf("%s %v does not name vault even without a restriction: %s", q.path, q.query, answers[cluster])
		}
		if names(answers[prod]) {
			t.Errorf("%s %v shows one of %v: %s", q.path, q.query, secrets, answers[prod])
		}
	}
	for path, query := range map[string]url.Values{
		"/status": nil, "/peers": nil, "/nodes": nil, "/wait": {"service": {"shop.Cart"}},
		"/explain/pod":      {"name": {"vault/keeper-1-a"}},
		"/explain/workload": {"name": {"vault/keeper"}},
		"/explain/call":     {"from": {"vault/keeper-1-a"}, "path": {"/shop.Cart/Say"}},
	} {
		if body, err := prod.Do(t.Context(), endpointAt(path), query); !errors.Is(err, agents.ErrForbidden) {
			t.Errorf("%s %v is answered: %s, %v", path, query, body, err)
		}
	}
}

func TestViewFallsBackToTheNextAgent(t *testing.T) {
	t.Parallel()
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	w.Serve("web-1-a", []string{"shop.Web"})
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	stopped := testbed.NewNode(t).StartAgent(t, "--source", w.Source(), "--node-name", "n0").WaitReady()
	stopped.Kill()
	var warnings []string
	v := &agents.View{Client: nodes{"n0": stopped, "n1": a}, Warn: func(text string) { warnings = append(warnings, text) }}
	rig.Eventually(t, testbed.Timeout, func() error {
		if rows := getRows(t, v, "/services", nil); len(rows) != 1 {
			return fmt.Errorf("services are %v", rows)
		}
		return nil
	})
	if len(warnings) == 0 || !strings.HasPrefix(warnings[0], "the agent on node n0 did not respond: ") {
		t.Errorf("warnings are %q", warnings)
	}
}

// endpointAt returns the endpoint with a path.
func endpointAt(path string) *adminapi.Endpoint {
	return adminapi.All()[slices.IndexFunc(adminapi.All(), func(e *adminapi.Endpoint) bool { return e.Path == path })]
}
