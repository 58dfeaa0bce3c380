//go:build integration

package commands_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

func TestCommandsOfAnAgentWithoutPods(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	for _, command := range []string{"services", "diagnostics owners", "proxies", "nodes"} {
		if out := strings.TrimSpace(a.Run(strings.Fields(command + " -o json")...)); out != "[]" {
			t.Errorf("%s -o json says %q, want []", command, out)
		}
		if out := strings.TrimSpace(a.Run(strings.Fields(command + " -o yaml")...)); out != "[]" {
			t.Errorf("%s -o yaml says %q, want []", command, out)
		}
		if out := a.Run(strings.Fields(command)...); strings.Count(out, "\n") != 1 {
			t.Errorf("%s says %q, want a heading", command, out)
		}
	}
	st := testbed.CheckKeys(t, "status", testbed.QueryJSON(t, a, "status"), "node", "version", "source", "gate", "reason", "owners", "pods", "proxies", "nacks", "components", "parts", "limits", "problems")
	src := testbed.CheckKeys(t, "source", st["source"], "kind", "synced", "warning", "stale_seconds", "error")
	if src["kind"] != "file" || src["synced"] != true || src["stale_seconds"] != 0. || src["error"] != "" || src["warning"] == "" {
		t.Errorf("source: %v", src)
	}
	if st["node"] != "n1" || st["gate"] != "open" || st["reason"] != "" || st["pods"] != 0. || st["proxies"] != 0. || st["nacks"] != 0. {
		t.Errorf("status: %v", st)
	}
	// A component that is not configured is disabled, not failed.
	status := a.Status()
	for _, name := range []string{"tls", "tls-clients", "peers", "nodes", "redirect", "reports", "tracing"} {
		if c := status.Components[name]; c.State != "off" || c.Reason != "disabled" || status.Parts[name] != "off: "+c.Message {
			t.Errorf("component %s is %#v, and its text is %q", name, c, status.Parts[name])
		}
	}
	a.Run("status", "--check")
	for _, typ := range []string{"clusters", "endpoints"} {
		for _, delta := range []string{"--delta", "--delta=false"} {
			out, errs, code := testbed.RunCommand(t, "diagnostics", "xds", "get", "--type", typ, delta, "--ads-socket", s.ADSSocket, "-o", "json")
			if code != 0 || errs != "" || strings.TrimSpace(out) != "[]" {
				t.Errorf("xds get --type %s %s: exit %d, %q, %q", typ, delta, code, out, errs)
			}
		}
	}
}

func TestCommandsShowWhatTheAgentKnows(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	web, _ := w.Serve("web-1-a", []string{"shop.Web", "shop.Twice"})
	draining, _ := w.Serve("web-1-b", []string{"shop.Web", "shop.Twice"})
	testbed.Terminate(draining)
	w.Serve("api-1-a", []string{"shop.Twice"})
	idle := w.Add(testbed.NewPod("idle-1-a", testbed.NextAddr(), 50051))
	idle.Status.Conditions[0].Status = corev1.ConditionFalse
	quiet := w.Add(testbed.NewPod("quiet-1-a", testbed.NextAddr(), 50051))
	quiet.Spec.Containers[0].Ports[0].Name = "http"
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	c := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: "prod/web-1-a"}})
	c.MustSubscribe(xds.Cluster)
	c.WaitResources(xds.Cluster, "prod/shop.Twice", "prod/shop.Web")

	t.Run("services", func(t *testing.T) { checkServices(t, a, web) })
	t.Run("owners", func(t *testing.T) { checkOwners(t, a) })
	t.Run("proxies", func(t *testing.T) { checkProxies(t, a) })
	t.Run("nodes", func(t *testing.T) { checkNodes(t, a) })
	t.Run("tables and YAML", func(t *testing.T) { checkTablesAndYAML(t, a) })
	t.Run("explain", func(t *testing.T) { checkExplain(t, a) })
	t.Run("xds get", func(t *testing.T) { checkXDSGet(t, s) })
}

// checkServices checks "fingerpost services". web is the pod prod/web-1-a.
func checkServices(t *testing.T, a *testbed.Agent, web *corev1.Pod) {
	services := testbed.CheckList(t, "services", testbed.QueryJSON(t, a, "services"), 2)
	for _, v := range services {
		testbed.CheckKeys(t, "service", v, "name", "namespace", "owners", "claimants", "endpoints", "owner_names", "claimant_names")
	}
	twice, web1 := services[0].(map[string]any), services[1].(map[string]any)
	if web1["name"] != "shop.Web" || web1["namespace"] != "prod" || testbed.CheckList(t, "owners", web1["owners"], 1)[0] != "uid-web-1/1" {
		t.Errorf("service: %v", web1)
	}
	testbed.CheckList(t, "claimants", web1["claimants"], 0)
	if got := testbed.CheckList(t, "owner_names", web1["owner_names"], 1)[0]; got != "ReplicaSet/web-1" {
		t.Errorf("the owner's name is %v", got)
	}
	testbed.CheckList(t, "claimant_names", web1["claimant_names"], 0)
	states := map[any]any{}
	for _, v := range testbed.CheckList(t, "endpoints", web1["endpoints"], 2) {
		e := testbed.CheckKeys(t, "endpoint", v, "address", "pod", "node", "state")
		states[e["pod"]] = e["state"]
		if e["pod"] == "prod/web-1-a" && (e["address"] != fmt.Sprintf("%s:%d", web.Status.PodIP, web.Spec.Containers[0].Ports[0].ContainerPort) || e["node"] != "n1") {
			t.Errorf("endpoint: %v", e)
		}
	}
	if states["prod/web-1-a"] != "serving" || states["prod/web-1-b"] != "draining" {
		t.Errorf("states: %v", states)
	}
	both := append(testbed.CheckList(t, "owners", twice["owners"], 1), testbed.CheckList(t, "claimants", twice["claimants"], 1)...)
	if !slices.Contains(both, any("uid-web-1/1")) || !slices.Contains(both, any("uid-api-1/1")) {
		t.Errorf("provider and conflicting provider: %v", both)
	}
}

// checkNodes checks "fingerpost nodes" for an agent without peers.
func checkNodes(t *testing.T, a *testbed.Agent) {
	node := testbed.CheckKeys(t, "node", testbed.CheckList(t, "nodes", testbed.QueryJSON(t, a, "nodes"), 1)[0],
		"node", "zone", "kubernetes", "kubernetes_since", "agents", "agents_since", "endpoints", "calls", "reason", "observers", "silent_to", "distrusts")
	testbed.CheckList(t, "observers", node["observers"], 0)
	testbed.CheckList(t, "silent_to", node["silent_to"], 0)
	if node["node"] != "n1" || node["kubernetes"] != "Ready" || node["agents"] != "unknown" || node["calls"] != "go there" {
		t.Errorf("node: %v", node)
	}
}

// checkOwners checks fingerpost owners.
func checkOwners(t *testing.T, a *testbed.Agent) {
	// Owners do not list the pod that is not Ready.
	owners := testbed.CheckList(t, "owners", testbed.QueryJSON(t, a, "diagnostics", "owners"), 3)
	by := map[any]map[string]any{}
	for _, v := range owners {
		o := testbed.CheckKeys(t, "owner", v, "key", "namespace", "name", "workload", "knowledge", "origin", "services", "pods", "reason", "added", "dropped", "previous")
		by[o["key"]] = o
	}
	o := by["uid-web-1/1"]
	if o["namespace"] != "prod" || o["name"] != "ReplicaSet/web-1" || o["workload"] != "ReplicaSet/web" || o["knowledge"] != "known" || o["origin"] != "self" || o["reason"] != "" {
		t.Errorf("owner: %v", o)
	}
	if !slices.Equal(testbed.CheckList(t, "pods", o["pods"], 2), []any{"prod/web-1-a", "prod/web-1-b"}) || !slices.Equal(testbed.CheckList(t, "services", o["services"], 2), []any{"shop.Twice", "shop.Web"}) {
		t.Errorf("owner: %v", o)
	}
	o = by["uid-quiet-1/1"]
	testbed.CheckList(t, "services", o["services"], 0)
	if o["knowledge"] != "none" || o["reason"] == "" {
		t.Errorf("owner without a port marked as gRPC: %v", o)
	}
}

// checkProxies checks fingerpost proxies.
func checkProxies(t *testing.T, a *testbed.Agent) {
	var p map[string]any
	rig.Eventually(t, testbed.Timeout, func() error {
		p = testbed.CheckKeys(t, "proxy", testbed.CheckList(t, "proxies", testbed.QueryJSON(t, a, "proxies"), 1)[0], "id", "pod", "connected", "delta", "clusters", "identity", "types", "calls")
		types, _ := p["types"].(map[string]any)
		if cds, _ := types["cds"].(map[string]any); cds["acked"] == "" {
			return errors.New("not acknowledged")
		}
		return nil
	})
	cds := testbed.CheckKeys(t, "types", p["types"], "cds")["cds"]
	typ := testbed.CheckKeys(t, "cds", cds, "sent", "acked", "nack")
	if typ["nack"] != nil || typ["sent"] != typ["acked"] {
		t.Errorf("cds: %v", typ)
	}
	id := testbed.CheckKeys(t, "identity", p["identity"], "pod", "method", "reason")
	if p["id"] != "prod/web-1-a" || p["pod"] != "prod/web-1-a" || p["delta"] != true || p["clusters"] != "all" || id["method"] != "none" || !strings.HasSuffix(p["connected"].(string), "Z") {
		t.Errorf("proxy: %v", p)
	}
}

// checkTablesAndYAML checks the other output formats of the commands.
func checkTablesAndYAML(t *testing.T, a *testbed.Agent) {
	for command, want := range map[string]string{"status": "node", "services": "shop.Web", "diagnostics owners": "web-1", "proxies": "web-1-a"} {
		if out := a.Run(strings.Fields(command)...); !strings.Contains(out, want) {
			t.Errorf("%s does not show %s: %s", command, want, out)
		}
		var fromYAML any
		if err := yaml.Unmarshal([]byte(a.Run(strings.Fields(command+" -o yaml")...)), &fromYAML); err != nil {
			t.Errorf("%s -o yaml: %v", command, err)
		}
		if command == "services" {
			if j, _ := json.Marshal(fromYAML); !bytes.Contains(j, []byte(`"claimants":[]`)) {
				t.Errorf("services -o yaml is %s", j)
			}
		}
	}
}

// checkExplain checks fingerpost explain for pods and services.
func checkExplain(t *testing.T, a *testbed.Agent) {
	for _, test := range []struct{ kind, name, want string }{
		{"pod", "prod/web-1-a", "serves shop.Web; another workload provides shop.Twice"},
		{"pod", "prod/web-1-b", "draining"},
		{"pod", "prod/idle-1-a", "receives no calls: "},
		{"pod", "prod/quiet-1-a", "no port is marked as gRPC"},
		{"service", "shop.Web", "is served in prod"},
		{"service", "shop.None", "is not served: no workload implements it"},
		{"service", "shop.Twice", "only receives calls through Services and routes, not by service name"},
		{"service", "grpc.health.v1.Health", "infrastructure"},
	} {
		if out := a.Run("explain", test.kind, "-o", "wide", test.name); !strings.Contains(out, test.want) {
			t.Errorf("explain %s %s does not say %q:\n%s", test.kind, test.name, test.want, out)
		}
		e := testbed.CheckKeys(t, "explanation", testbed.QueryJSON(t, a, "explain", test.kind, test.name), "verdict", "facts")
		facts, ok := e["facts"].([]any)
		if !ok {
			t.Errorf("facts of %s are %v, want a list", test.name, e["facts"])
		}
		for _, f := range facts {
			testbed.CheckKeys(t, "fact", f, "what", "says")
		}
	}
	testbed.CheckRefused(t, 1, "pod prod/other not found", nil, "explain", "pod", "prod/other", "--admin-socket", a.AdminSocket)
}

// checkXDSGet checks fingerpost xds get for all types.
func checkXDSGet(t *testing.T, s *testbed.Node) {
	clusters := []string{"prod/shop.Twice", "prod/shop.Web"}
	for typ, names := range map[string][]string{"clusters": clusters, "endpoints": clusters, "listeners": {"egress"}, "routes": {"egress"}} {
		for _, delta := range []string{"--delta", "--delta=false"} {
			args := []string{"diagnostics", "xds", "get", "--type", typ, delta, "--ads-socket", s.ADSSocket, "--node-id", "prod/web-1-a"}
			out, errs, code := testbed.RunCommand(t, append(args, "-o", "json")...)
			var v any
			if err := json.Unmarshal([]byte(out), &v); err != nil || code != 0 || errs != "" {
				t.Fatalf("%v: exit %d, %q, %v", args, code, errs, err)
			}
			var got []string
			for _, r := range testbed.CheckList(t, typ, v, len(names)) {
				o := testbed.CheckKeys(t, "resource", r, "name", "version", "resource")
				got = append(got, o["name"].(string))
				if body, ok := o["resource"].(map[string]any); !ok || body["name"] != o["name"] && body["clusterName"] != o["name"] || o["version"] == "" {
					t.Errorf("%v: %v", args, o)
				}
			}
			if !slices.Equal(got, names) {
				t.Errorf("%v: %v, want %v", args, got, names)
			}
			if out, errs, code := testbed.RunCommand(t, args...); code != 0 || errs != "" || !strings.Contains(out, names[0]) {
				t.Errorf("%v: exit %d, %q, %q", args, code, out, errs)
			}
		}
	}
	out, errs, code := testbed.RunCommand(t, "diagnostics", "xds", "get", "--type", "endpoints", "--names", "prod/shop.Web", "--ads-socket", s.ADSSocket, "--node-id", "prod/web-1-a", "-o", "json")
	if code != 0 || errs != "" || strings.Count(out, `"clusterName"`) != 1 {
		t.Errorf("xds get --names: exit %d, %q, %q", code, out, errs)
	}
	testbed.CheckRefused(t, 1, "node id", nil, "diagnostics", "xds", "get", "--type", "clusters", "--node-id", "Prod/web", "--ads-socket", s.ADSSocket)
}

func TestStatusCheckFailsForAnUnreadyAgentABrokenSourceAndARejection(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	r := testbed.NewReflection()
	r.Hold()
	w.Serve("web-1-a", []string{"shop.Web"}, r.ServerOption())
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitLive()
	waitCheck := func(text string) {
		t.Helper()
		rig.Eventually(t, testbed.Timeout, func() error {
			out, errs, code := testbed.RunCommand(t, "status", "--check", "--admin-socket", s.AdminSocket)
			want, verdict := 0, "OK: "
			if text != "" {
				want, verdict = 1, "UNHEALTHY: "
			}
			if code != want || !strings.Contains(errs, text) || (text == "") != (errs == "") || !strings.HasPrefix(out, verdict) {
				return fmt.Errorf("status --check: exit %d, %q; want exit %d and %q", code, errs, want, text)
			}
			return nil
		})
	}
	waitCheck("agent is not ready")
	r.Release()
	a.WaitReady()
	waitCheck("")
	w.WriteText("kind: [")
	waitCheck(w.Path)
	w.Write()
	waitCheck("")

	for _, delta := range []bool{true, false} {
		reject := func(client.Response) client.Reply { return client.Reply{Nack: "not to my taste"} }
		c := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: delta, Reply: reject})
		c.MustSubscribe(xds.Cluster)
		waitCheck("rejected cds: not to my taste")
		nack := testbed.CheckKeys(t, "nack", testbed.QueryJSON(t, a, "proxies").([]any)[0].(map[string]any)["types"].(map[string]any)["cds"].(map[string]any)["nack"], "version", "error", "at")
		if nack["error"] != "not to my taste" || nack["version"] == "" {
			t.Errorf("nack: %v", nack)
		}
		if n := a.Status().Nacks; n != 1 {
			t.Errorf("status counts %d NACKs", n)
		}
		c.Stop()
		waitCheck("")
	}
}

func TestRejectionByXDSWatchIsShownByProxies(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	w.Serve("web-1-a", []string{"shop.Web"})
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	for _, delta := range []string{"--delta", "--delta=false"} {
		cmd := exec.Command(testbed.Program, "diagnostics", "xds", "watch", "--type", "clusters", "--nack", "no such thing", delta, "--node-id", "prod/x", "--ads-socket", s.ADSSocket)
		var out, errs testbed.Output
		cmd.Stdout, cmd.Stderr = &out, &errs
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		ended := make(chan error, 1)
		go func() { ended <- cmd.Wait() }()
		rig.Eventually(t, testbed.Timeout, func() error {
			if ps := a.Proxies(); len(ps) != 1 || ps[0].ID != "prod/x" || ps[0].Types["cds"].Nack == nil || ps[0].Types["cds"].Nack.Error != "no such thing" {
				return fmt.Errorf("proxies: %+v", ps)
			}
			if !strings.Contains(out.String(), "prod/shop.Web") {
				return fmt.Errorf("watch printed %q", out.String())
			}
			return nil
		})
		if table := a.Run("proxies"); !strings.Contains(table, "rejected (1 withheld)") || !strings.Contains(table, "no such thing") {
			t.Errorf("proxies: %s", table)
		}
		if held := a.Proxies()[0].Types["cds"].Withheld; len(held) != 1 || held[0].Name != "prod/shop.Web" || held[0].Error != "no such thing" {
			t.Errorf("withheld: %+v", held)
		}
		if st := a.Status(); st.Nacks != 1 || st.Withheld != 1 {
			t.Errorf("status: %d rejected, %d withheld", st.Nacks, st.Withheld)
		}
		if n := a.Metric(`fingerpost_ads_withheld_resources{type="cds"}`); n != "1" {
			t.Errorf("the metric says %s", n)
		}
		if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		if err := <-ended; err != nil || errs.String() != "" {
			t.Errorf("watch ended with %v, %q", err, errs.String())
		}
		rig.Eventually(t, testbed.Timeout, func() error {
			if n := len(a.Proxies()); n != 0 {
				return fmt.Errorf("%d proxies are left", n)
			}
			return nil
		})
	}
}

func TestXDSGetPrintsResourcesThatItRejects(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	w.Serve("web-1-a", []string{"shop.Web"})
	s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	for _, kind := range []string{"clusters", "endpoints"} {
		for _, delta := range []string{"--delta", "--delta=false"} {
			out, errs, code := testbed.RunCommand(t, "diagnostics", "xds", "get", "--type", kind, "--nack", "no such thing", delta, "--node-id", "prod/"+kind+strings.ReplaceAll(delta, "=", ""), "--ads-socket", s.ADSSocket)
			if code != 0 || errs != "" || !strings.Contains(out, "prod/shop.Web") {
				t.Errorf("%s %s: exit %d, %q, %q", kind, delta, code, out, errs)
			}
		}
	}
}

func TestCommandsWithoutAnAgentSaySoInOneLine(t *testing.T) {
	t.Parallel()
	s := testbed.NewNode(t)
	commands := [][]string{{"status"}, {"status", "--check"}, {"services"}, {"diagnostics", "owners"}, {"proxies"}, {"wait", "--service", "shop.Web"}, {"explain", "pod", "prod/a"}, {"explain", "service", "shop.Web"}}
	waitCheck := func(text string) {
		t.Helper()
		for _, args := range commands {
			testbed.CheckRefused(t, 1, text, nil, append(slices.Clone(args), "--admin-socket", s.AdminSocket)...)
		}
		for _, delta := range []string{"--delta", "--delta=false"} {
			testbed.CheckRefused(t, 1, s.ADSSocket, nil, "diagnostics", "xds", "get", "--type", "clusters", delta, "--ads-socket", s.ADSSocket)
			testbed.CheckRefused(t, 1, s.ADSSocket, nil, "diagnostics", "xds", "watch", "--type", "clusters", delta, "--ads-socket", s.ADSSocket)
		}
	}
	waitCheck("socket does not exist")
	w := testbed.NewManifest(t)
	s.StartAgent(t, "--source", w.Write().Source()).WaitReady().Kill()
	waitCheck("connection refused; the agent may have crashed")
}
