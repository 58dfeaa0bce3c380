//go:build integration

package explain_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

// restrictedQuery is a request of a user who can access only one namespace.
type restrictedQuery struct{ namespace, path string }

func callQuery(from, authority, path, method string) restrictedQuery {
	namespace, _, _ := strings.Cut(from, "/")
	form := url.Values{"from": {from}, "authority": {authority}, "path": {path}, "method": {method}}
	return restrictedQuery{namespace, "/explain/call?" + form.Encode()}
}

// objectQueries returns queries for each pod, and for the workload and Service that it is named after.
func objectQueries(pods []*corev1.Pod) (all []restrictedQuery) {
	for _, p := range pods {
		workload, _, _ := strings.Cut(p.Name, "-")
		for kind, name := range map[string]string{"pod": p.Name, "workload": workload, "service": workload} {
			all = append(all, restrictedQuery{p.Namespace, fmt.Sprintf("/explain/%s?name=%s/%s", kind, p.Namespace, name)})
		}
	}
	return all
}

var (
	jsonString = regexp.MustCompile(`"(\\.|[^"\\])*"`)
	clockTime  = regexp.MustCompile(`\d{4}-\d\d-\d\dT[\d:.]+Z|\b(\d+m)?[\d.]+[mµ]?s\b`)
	dnsLabel   = regexp.MustCompile(`[a-z]([-a-z0-9]{0,61}[a-z0-9])?`)
)

// get returns the response without times. An empty namespace removes the restriction.
func (q restrictedQuery) get(a *testbed.Agent, namespace string) string {
	_, body, err := a.Get(q.path + "&highlights=true&only=" + namespace)
	if err != nil {
		a.T.Fatal(err)
	}
	return clockTime.ReplaceAllString(body, "TIME")
}

// hidden returns the strings that the restriction removes from the response.
func (q restrictedQuery) hidden(a *testbed.Agent) []string {
	all, own := q.get(a, ""), q.get(a, q.namespace)
	return slices.DeleteFunc(jsonString.FindAllString(all, -1), func(s string) bool { return strings.Contains(own, s) })
}

// checkUnrelatedNamespaces adds a namespace for each word of the responses, and checks that nothing more is hidden.
func checkUnrelatedNamespaces(t *testing.T, m *testbed.Manifest, a *testbed.Agent, queries []restrictedQuery) {
	t.Helper()
	words := map[string]bool{}
	for _, q := range queries {
		for _, word := range dnsLabel.FindAllString(q.get(a, ""), -1) {
			words[word] = true
		}
	}
	if !words["default"] {
		t.Fatalf("the responses lack the word default: %v", slices.Sorted(maps.Keys(words)))
	}
	original := slices.Clip(m.Objects)
	setNamespaces := func(exist bool) {
		m.Objects = original
		if exist {
			for word := range words {
				m.Objects = append(m.Objects, map[string]any{
					"apiVersion": "v1", "kind": "Service", "metadata": map[string]any{"namespace": word, "name": "unrelated"},
				})
			}
		}
		m.Write()
		rig.Eventually(t, testbed.Timeout, func() error {
			for word := range words {
				_, body, err := a.Get("/explain/service?name=" + word + "/unrelated")
				if strings.Contains(body, "is a Kubernetes Service") != exist {
					return fmt.Errorf("namespace %s should exist: %t; got %s, %v", word, exist, body, err)
				}
			}
			return nil
		})
	}
	// Responses also change with time, since they count recent calls. Queries that differ repeat both measurements.
	rig.Eventually(t, 2*testbed.Timeout, func() (err error) {
		before := map[restrictedQuery][]string{}
		for _, q := range queries {
			before[q] = q.hidden(a)
		}
		setNamespaces(true)
		defer setNamespaces(false)
		queries = nil
		for q, hidden := range before {
			if more := slices.DeleteFunc(q.hidden(a), func(s string) bool { return slices.Contains(hidden, s) }); len(more) > 0 {
				queries = append(queries, q)
				err = errors.Join(err, fmt.Errorf("%s: unrelated namespaces hide\n%s", q.path, strings.Join(more, "\n")))
			}
		}
		return err
	})
}

// checkRestrictedFaults runs on the agent of [newFaultSetup].
func checkRestrictedFaults(t *testing.T, w *faultSetup) {
	queries := objectQueries(w.Pods)
	for _, f := range w.faults {
		q := callQuery(f.from, f.authority, f.path, "")
		foreign := map[string]string{"/shop.Back/Say": "back", "/shop.Give/Say": "give"}[f.path]
		if own := q.get(w.agent, q.namespace); foreign != "" && slices.Contains(dnsLabel.FindAllString(own, -1), foreign) {
			t.Errorf("%s reveals namespace %s: %s", q.path, foreign, own)
		}
		// Any word of a client's error may be a namespace. While discovery is retried, the cause changes.
		if !slices.Contains([]string{"nack", "refused", "silent"}, q.namespace) {
			queries = append(queries, q, restrictedQuery{q.namespace, "/explain/service?name=" + strings.Split(f.path, "/")[1]})
		}
	}
	checkUnrelatedNamespaces(t, w.Manifest, w.agent, queries)
}

func TestRestrictionHidesOnlyOtherNamespaces(t *testing.T) {
	m, _ := newExplainedRoutes(t)
	c := testbed.ConnectADS(t, m.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: "prod/own"}})
	c.MustSubscribe(xds.Cluster)
	c.MustSubscribe(xds.Route, "egress")
	queries := objectQueries(m.Pods)
	for _, q := range queries {
		if own := q.get(m.Agent, "prod"); strings.Contains(own, "shop/") {
			t.Errorf("%s reveals the route in namespace shop: %s", q.path, own)
		}
	}
	secrets := []string{"prod", "canary", "10.96.", "ReplicaSet"}
	for _, p := range m.Pods {
		secrets = append(secrets, p.Name, p.Status.PodIP)
	}
	for _, call := range routedCalls() {
		for _, from := range []string{"prod/own", "prod/canary-1-a", "prod/unconnected"} {
			q := callQuery(from, call.authority, call.path, call.method)
			queries = append(queries, q)
			rig.Eventually(t, testbed.Timeout, func() error {
				if hidden := q.hidden(m.Agent); len(hidden) > 0 {
					return fmt.Errorf("%s stays in its namespace, but lacks %s", q.path, hidden)
				}
				return nil
			})
		}
		q := callQuery("shop/me", call.authority, call.path, call.method)
		var response map[string]any
		if err := json.Unmarshal([]byte(q.get(m.Agent, "shop")), &response); err != nil {
			t.Fatal(err)
		}
		// The caller knows its authority, and receives the message.
		text := strings.ReplaceAll(fmt.Sprint(response), fmt.Sprint(response["message"]), "")
		text = strings.ReplaceAll(text, call.authority, "")
		for _, secret := range secrets {
			if strings.Contains(text, secret) {
				t.Errorf("%s reveals %s: %s", q.path, secret, text)
			}
		}
	}
	checkUnrelatedNamespaces(t, m.Manifest, m.Agent, queries)
}
