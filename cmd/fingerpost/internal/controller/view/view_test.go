//go:build integration

package view_test

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"os/exec"
	"slices"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// foreign lists strings that occur only in the billing namespace.
var foreign = []string{"billing", "pay-1", "bank.v1"}

func TestReadOnlyAPI(t *testing.T) {
	w := newWorld(t)
	for name, test := range map[string]func(*testing.T, *world){
		"rows are those of the agent, without other namespaces":     testRows,
		"endpoints that the table does not expose are not served":   testUnexposed,
		"other namespaces are refused":                              testRefusal,
		"explain hides the target in another namespace":             testExplain,
		"commands ask the API if the user may not ask agents":       testCommands,
		"nodes that could not be read are named":                    testUnreadNodes,
		"kubectl shows what there is":                               testKubectl,
		"user headers count only with the certificate of the proxy": testProxyCertificate,
	} {
		t.Run(name, func(t *testing.T) { test(t, w) })
	}
}

func testRows(t *testing.T, w *world) {
	c := w.client("dev", "shop")
	for path, want := range map[string]int{"/services": 2, "/owners": 2, "/proxies": 1} {
		body, err := c.Do(t.Context(), endpointAt(path), nil)
		if err != nil {
			t.Fatal(err)
		}
		var rows, all []map[string]any
		_, text, err := w.agent.Get(path)
		if err != nil || json.Unmarshal([]byte(text), &all) != nil || json.Unmarshal(body, &rows) != nil {
			t.Fatalf("%s: %v, %s", path, err, body)
		}
		if len(rows) != want {
			t.Errorf("%s has %d rows, want %d: %s", path, len(rows), want, body)
		}
		for _, row := range rows {
			delete(row, "agent")
			for key := range all[0] {
				if _, ok := row[key]; !ok {
					t.Errorf("%s has no key %s: %s", path, key, body)
				}
			}
		}
		checkHidden(t, string(body))
	}
	body, err := c.Do(t.Context(), adminapi.Owners, adminapi.WithUnready())
	if err != nil || !strings.Contains(string(body), "shop/slow-1-a") {
		t.Errorf("the unready pod is not listed: %s, %v", body, err)
	}
	checkHidden(t, string(body))
}

func testRefusal(t *testing.T, w *world) {
	const (
		billing = `user "dev" may not list pods in namespace "billing", which is required to view it in Fingerpost`
		all     = `user "dev" may not list pods in all namespaces; specify a namespace with -n`
	)
	for _, row := range []struct{ namespace, path, want string }{
		{"billing", "/services", billing},
		{"billing", "/owners", billing},
		{"billing", "/proxies", billing},
		{"billing", "/explain/service?name=bank.v1.Pay", billing},
		{"", "/services", all},
		{"billing", "/calls", billing},
		{"", "/calls/recent", all},
		{"", "/explain/service?name=bank.v1.Pay", all},
		{"shop", "/explain/call?from=billing/pay-1-a&path=/bank.v1.Pay/Get", billing},
		{"shop", "/explain/pod?name=billing/pay-1-a", billing},
	} {
		u, err := url.Parse(row.path)
		must(t, err)
		body, err := w.client("dev", row.namespace).Do(t.Context(), endpointAt(u.Path), u.Query())
		if err == nil || err.Error() != row.want || kubeclient.Code(err) != http.StatusForbidden {
			t.Errorf("%s in %q: %s, %v, want %s", row.path, row.namespace, body, err, row.want)
		}
	}
	if body, err := w.client("dev", "shop").Do(t.Context(), adminapi.RecentCalls, url.Values{"tap": {"billing/pay-1-a"}}); kubeclient.Code(err) != http.StatusBadRequest {
		t.Errorf("a pod of another namespace is tapped: %s, %v", body, err)
	}
	// The path has a namespace that the user may see, and the query another one.
	path, query := "/apis/view.fingerpost.dev/v1alpha1/namespaces/shop/explain/pod", url.Values{"name": {"billing/pay-1-a"}, "only": {"billing"}}
	if err := w.client("dev", "shop").API.Send(t.Context(), http.MethodGet, path, query, nil, nil); kubeclient.Code(err) != http.StatusBadRequest {
		t.Errorf("a pod of another namespace is explained: %v", err)
	}
}

// The ClusterRole permits every resource of the group, so the controller must serve only what the table exposes.
func testUnexposed(t *testing.T, w *world) {
	const group = "/apis/view.fingerpost.dev/v1alpha1"
	for _, e := range adminapi.All() {
		if e.Resource != nil {
			continue
		}
		for user, prefix := range map[string]string{"dev": group + "/namespaces/shop", "ops": group} {
			err := w.client(user, "").API.Send(t.Context(), http.MethodGet, prefix+e.Path, nil, nil, nil)
			if kubeclient.Code(err) != http.StatusNotFound {
				t.Errorf("%s gets %v for %s, want status 404", user, err, prefix+e.Path)
			}
		}
	}
}

func testExplain(t *testing.T, w *world) {
	explain := func(user, path string) agent.CallExplanation {
		t.Helper()
		var e agent.CallExplanation
		body, err := w.client(user, "shop").Do(t.Context(), adminapi.ExplainCall, url.Values{"from": {"shop/web-1-a"}, "path": {path}})
		if err != nil || json.Unmarshal(body, &e) != nil {
			t.Fatalf("%v, %s", err, body)
		}
		return e
	}
	if e := explain("dev", "/shop.v1.Cart/Get"); e.Code != "OK" || len(e.Endpoints) != 1 || e.Endpoints[0].Pod != "shop/cart-1-a" {
		t.Errorf("a call within the namespace: %+v", e)
	}
	e := explain("dev", "/bank.v1.Pay/Get")
	text, err := json.Marshal(e)
	if err != nil || e.Code != "OK" || len(e.Endpoints) != 0 {
		t.Errorf("a call into another namespace: %+v", e)
	}
	checkHidden(t, strings.ReplaceAll(string(text), "bank.v1.Pay", "")) // echoed from the query
	if e := explain("ops", "/bank.v1.Pay/Get"); len(e.Endpoints) != 1 || e.Endpoints[0].Pod != "billing/pay-1-a" {
		t.Errorf("an administrator is not shown the endpoint: %+v", e)
	}
}

func testCommands(t *testing.T, w *world) {
	_, kubeconfig := w.config("dev")
	for _, row := range []struct{ args, want string }{
		{"services -n shop", "shop.v1.Cart"},
		{"diagnostics owners -n shop", "web-1"},
		{"proxies -n shop", "web-1-a"},
		{"explain call -o wide --from shop/web-1-a /shop.v1.Cart/Get", "shop/web-1-a calling /shop.v1.Cart/Get: OK: routed to 1 endpoint"},
		{"explain call -o wide --from shop/web-1-a /bank.v1.Pay/Get", "shop/web-1-a calling /bank.v1.Pay/Get: OK: the destination is in another namespace that you cannot access"},
		{"explain call -o wide -n shop --authority example.com:443 /shop.v1.Cart/Get", "sent to example.com:443, which is outside the cluster"},
		{"calls -n shop", "no calls"},
		{"top -n shop --watch=false -o json", "[]"},
		{"calls -n billing", `may not list pods in namespace "billing"`},
		{"tap -n shop cart-1-b", "pod, workload or service cart-1-b not found in namespace shop; did you mean cart-1-a?"},
		{"explain call --from shop/web-1-a /shop.v1.Cart/Get", "across 1 endpoint\nUse -o wide"},
		{"explain pod -o wide -n shop web-1-a", "shop/web-1-a serves shop.v1.Web"},
		{"services -n billing", `may not list pods in namespace "billing"`},
		{"services -n biling", `may not list pods in namespace "biling"`}, // as if it existed
		{"services -A", "may not list pods in all namespaces; specify a namespace with -n"},
		{"status", "no permission to exec into agent pods, which status requires"},
	} {
		out, errs, code := testbed.RunCommand(t, append(strings.Fields(row.args), "--kubeconfig", kubeconfig)...)
		t.Logf("fingerpost %s\n%s%s", row.args, out, errs)
		if !strings.Contains(out+errs, row.want) || (code != 0) != (out == "") {
			t.Errorf("fingerpost %s exits %d, and has no %q:\n%s%s", row.args, code, row.want, out, errs)
		}
	}
}

func testKubectl(t *testing.T, w *world) {
	_, kubeconfig := w.config("dev")
	kubectl := func(args ...string) string {
		out, _ := exec.CommandContext(t.Context(), harness.Tool(t, "kubectl"), append(args, "--kubeconfig", kubeconfig, "--cache-dir", t.TempDir())...).CombinedOutput()
		return string(out)
	}
	for _, row := range []struct{ args, want string }{
		{"api-resources --api-group view.fingerpost.dev --no-headers", "explain"},
		{"get owners -n shop", "web-1"},
		{"get owners web-1 -n shop -o yaml", "knowledge: known"},
		{"get services.view.fingerpost.dev -n shop", "shop.v1.Cart"},
		{"get proxies -n shop", "web-1-a"},
		{"get owners -n billing", `Error from server (Forbidden): user "dev" may not list pods in namespace "billing"`},
		{"get owners -A", "may not list pods in all namespaces"},
		{"get owners -n shop -l a=b", "do not support label or field selectors"},
		{"get owner none -n shop", `owners "none" not found`},
		{"get explain -n shop", "specify what to explain"},
		{"get calls -n shop", "use fingerpost calls, top or tap"},
		{"get calls recent -n shop -o yaml", "answer: []"},
		{"get calls never -n shop", `calls "never" not found`},
		{"get --raw /apis/view.fingerpost.dev/v1alpha1/namespaces/shop/explain/pod?name=shop/web-1-a", "shop/web-1-a serves shop.v1.Web"},
	} {
		out := kubectl(strings.Fields(row.args)...)
		t.Logf("kubectl %s\n%s", row.args, out)
		if !strings.Contains(out, row.want) {
			t.Errorf("kubectl %s has no %q:\n%s", row.args, row.want, out)
		}
	}
}

// Only the API server may assert the user's identity.
func testProxyCertificate(t *testing.T, w *world) {
	roots := x509.NewCertPool()
	m, err := w.cluster.Client.CoreV1().ConfigMaps(w.cluster.Namespace).Get(t.Context(), protocol.CAName, metav1.GetOptions{})
	if err != nil || !roots.AppendCertsFromPEM([]byte(m.Data[protocol.CAKey])) {
		t.Fatal(err, m)
	}
	get := func(path string, certificate *tls.Certificate) (int, string) {
		t.Helper()
		config := &tls.Config{RootCAs: roots, ServerName: protocol.ServerName(w.cluster.Namespace)}
		if certificate != nil {
			config.Certificates = []tls.Certificate{*certificate}
		}
		c := http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: config}}
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+w.controller.Address()+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("X-Remote-User", "ops")
		req.Header.Set("X-Remote-Group", "system:masters")
		resp, err := c.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		return resp.StatusCode, string(body)
	}
	const owners = "/apis/view.fingerpost.dev/v1alpha1/namespaces/shop/owners"
	for name, certificate := range map[string]*tls.Certificate{
		"no certificate":             nil,
		"a certificate of a user":    w.users.IssueUser(t, proxyName, "system:masters"),
		"another name of the one CA": w.proxy.IssueUser(t, "somebody"),
	} {
		if code, body := get(owners, certificate); code != http.StatusUnauthorized || strings.Contains(body, "web-1") {
			t.Errorf("%s: %d %s", name, code, body)
		}
	}
	if code, body := get(owners, w.proxy.IssueUser(t, proxyName)); code != http.StatusOK || !strings.Contains(body, "web-1") {
		t.Errorf("the proxy itself: %d %s", code, body)
	}
	if code, _ := get("/apis/view.fingerpost.dev/v1alpha1", nil); code != http.StatusOK {
		t.Errorf("discovery without a certificate: %d", code)
	}
}

func checkHidden(t *testing.T, text string) {
	t.Helper()
	for _, f := range foreign {
		if strings.Contains(text, f) {
			t.Errorf("%q of another namespace is shown: %s", f, text)
		}
	}
}

// endpointAt returns the endpoint with a path.
func endpointAt(path string) *adminapi.Endpoint {
	return adminapi.All()[slices.IndexFunc(adminapi.All(), func(e *adminapi.Endpoint) bool { return e.Path == path })]
}

func testUnreadNodes(t *testing.T, w *world) {
	owner := podtest.OwnedBy("DaemonSet", "fingerpost", "uid-1")
	pod := w.cluster.CreatePod(t, podtest.NewAgent(w.cluster.Namespace, "fingerpost-b", "n2", owner))
	defer w.cluster.Remove(t, pod)
	_, kubeconfig := w.config("dev")
	const want = "node n2 has no ready agent: pod fingerpost-b is not running"
	for _, command := range []string{"top", "proxies"} {
		_, errs, code := testbed.RunCommand(t, command, "-n", "shop", "--kubeconfig", kubeconfig)
		if code != 0 || !strings.Contains(errs, want) {
			t.Errorf("%s exits with %d and prints %q, want %q", command, code, errs, want)
		}
	}
}
