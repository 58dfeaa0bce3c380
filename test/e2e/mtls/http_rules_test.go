//go:build integration

package mtls_test

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

const apiPort = 3592

const scraperPolicy = `
apiVersion: policy.fingerpost.dev/v1alpha1
kind: AuthorizationPolicy
metadata: {name: api}
spec:
  action: ALLOW
  mode: Enforce
  targetRefs: [{kind: Deployment, name: api}]
  rules:
    - {name: from-web, sources: [{type: Workload, workload: {name: web}}], ports: [3592]}
  httpRules:
    - name: metrics
      sources: [{type: Workload, workload: {name: scraper}}]
      ports: [3592]
      methods: [GET]
      paths: ["/metrics", "/debug/*"]
`

// statusOf sends one request on a new connection, with the path exactly as given.
func statusOf(t *testing.T, from *testbed.TLSPod, method, host, path string) (int, error) {
	client := http.Client{
		Transport: &http.Transport{DialContext: from.Network.Dial, DisableKeepAlives: true},
		Timeout:   5 * time.Second,
	}
	request := &http.Request{Method: method, URL: &url.URL{Scheme: "http", Host: host, Opaque: path}}
	response, err := client.Do(request.WithContext(t.Context()))
	if err != nil {
		return 0, err
	}
	return response.StatusCode, response.Body.Close()
}

func TestHTTPRuleAllowsOnlyItsPathsOfAPort(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	installPolicies(n)
	api := n.NewPod("api-1-a", mtls.Permissive, func(p *corev1.Pod) {
		p.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: apiPort}}
	}).StartSidecar()
	serveHTTP(t, api, fmt.Sprint(apiPort))
	clusterIP := n.Expose("api", corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: apiPort}}}, api.SetReady())
	scraper, web := n.NewPod("scraper-1-a", mtls.Permissive).StartSidecar(), n.NewPod("web-1-a", mtls.Permissive).StartSidecar()
	podAddress := fmt.Sprint(api.IP, ":", apiPort)
	waitStatus := func(from *testbed.TLSPod, method, host, path string, want int) {
		t.Helper()
		rig.Eventually(t, testbed.Timeout, func() error {
			if got, err := statusOf(t, from, method, host, path); got != want {
				return fmt.Errorf("%s %s%s from %s: got %d, %v; want %d", method, host, path, from.ID, got, err, want)
			}
			return nil
		})
	}

	t.Log("the proposal says that it opens the whole port")
	waitTunnel(n, "scraper", api, apiPort, http.StatusOK)
	waitOutput(n, "authz propose "+n.API.NS, `whole port.*httpRules.*/scraper to TCP:3592`)

	kubectl(n, scraperPolicy, "apply", "-f", "-")
	for _, host := range []string{podAddress, fmt.Sprint(clusterIP, ":", apiPort)} {
		waitStatus(scraper, http.MethodGet, host, "/admin", http.StatusForbidden)
		waitStatus(scraper, http.MethodGet, host, "/metrics?format=text", http.StatusOK)
		waitStatus(scraper, http.MethodGet, host, "/debug/vars", http.StatusOK)
		waitStatus(scraper, http.MethodPost, host, "/metrics", http.StatusForbidden)
		for _, path := range []string{"/debug/../admin", "/debug/%2e%2e/admin", "/debug/..;/admin"} {
			waitStatus(scraper, http.MethodGet, host, path, http.StatusForbidden)
		}
		waitStatus(web, http.MethodPost, host, "/admin", http.StatusOK)
		explain := "explain call -o wide --http-method GET --from " + scraper.ID + " --authority " + host
		waitOutput(n, explain+" /metrics", `allowed by rule api/http:metrics`)
		waitOutput(n, explain+" /admin", `403`, `denied by`)
	}
	waitTunnel(n, "scraper", api, apiPort, http.StatusForbidden)
}

// A rule that the API server accepts and the agent does not would deny all calls to its targets.
func TestAPIServerAndAgentAcceptTheSameHTTPRules(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	installPolicies(n)
	for _, c := range []struct {
		old, new string
		isValid  bool
	}{
		{"/metrics", "/", true},
		{"/metrics", "/*", true},
		{"/metrics", "/.well-known/a+b:c/", true},
		{"[GET]", `["*", M-SEARCH]`, true},
		{"[GET]", "", false},
		{"[GET]", "[get]", false},
		{`["/metrics", "/debug/*"]`, "", false},
		{"/metrics", "", false},
		{"/metrics", "metrics", false},
		{"/metrics", "/metrics*", false},
		{"/metrics", "/*/a", false},
		{"/metrics", "/a/../b", false},
		{"/metrics", "/a/.+", false},
		{"/metrics", "/a//b", false},
		{"/metrics", "/a%20b", false},
		{"/metrics", "/a?b", false},
	} {
		manifest := strings.Replace(scraperPolicy, c.old, c.new, 1)
		out, err := kubectlCommand(n, manifest, "create", "--dry-run=server", "-f", "-").CombinedOutput()
		if (err == nil) != c.isValid {
			t.Errorf("the API server's result for %q is %v: %s", c.new, err, out)
		}
		data, err := yaml.YAMLToJSON([]byte(manifest))
		must(t, err)
		p, err := authz.Decode(data)
		must(t, err)
		if (p.Err == nil) != c.isValid {
			t.Errorf("the agent's result for %q is %v", c.new, p.Err)
		}
	}
}
