//go:build integration

package commands_test

import (
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func checkNoSockets(s *testbed.Node, t *testing.T) {
	t.Helper()
	for _, path := range []string{s.ADSSocket, s.AdminSocket, filepath.Join(filepath.Dir(s.ADSSocket), "unknown.sock")} {
		if _, err := os.Lstat(path); err == nil {
			t.Errorf("%s is left behind", path)
		}
	}
}

func TestAgentThatCannotStartSaysWhyInOneLine(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	put := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		return path
	}
	good := "file:" + put("good.yaml", "apiVersion: v1\nkind: List\nitems: []\n")
	long := filepath.Join(dir, strings.Repeat("x", 107), "ads.sock")
	if err := os.Mkdir(filepath.Join(dir, "empty"), 0o755); err != nil {
		t.Fatal(err)
	}
	for name, test := range map[string]struct {
		args []string
		env  []string
		code int
		text string
	}{
		"missing file":        {args: []string{"--source", "file:" + dir + "/none.yaml"}, code: 1, text: dir + "/none.yaml"},
		"broken YAML":         {args: []string{"--source", "file:" + put("broken.yaml", "kind: [\na: b: c\n")}, code: 1, text: "broken.yaml"},
		"broken JSON":         {args: []string{"--source", "file:" + put("broken.json", "{\n\"kind\": ")}, code: 1, text: "broken.json"},
		"no object":           {args: []string{"--source", "file:" + put("list.yaml", "- a\n- b\n")}, code: 1, text: "list.yaml"},
		"empty file":          {args: []string{"--source", "file:" + put("empty.yaml", "")}, code: 1, text: "empty.yaml"},
		"empty directory":     {args: []string{"--source", "file:" + filepath.Join(dir, "empty")}, code: 1, text: "items: []"},
		"Pod without UID":     {args: []string{"--source", "file:" + put("nouid.yaml", testbed.PodWithoutUID)}, code: 1, text: "prod/web-1-a"},
		"directory is a file": {args: []string{"--source", good, "--ads-socket", put("file", "x") + "/ads.sock"}, code: 1, text: "is a file"},
		"admin's is a file":   {args: []string{"--source", good, "--admin-socket", put("file2", "x") + "/a/admin.sock"}, code: 1, text: "is a file"},
		"socket is a file":    {args: []string{"--source", good, "--ads-socket", put("ads.sock", "x")}, code: 1, text: "is a file"},
		"long socket path":    {args: []string{"--source", good, "--ads-socket", long}, code: 2, text: "107"},
		"long admin path":     {args: []string{"--source", good, "--admin-socket", long}, code: 2, text: "107"},
		"one path for both":   {args: []string{"--source", good, "--ads-socket", "/tmp/x.sock", "--admin-socket", "/tmp/./x.sock"}, code: 2, text: "--admin-socket"},
		"no kubeconfig":       {args: []string{"--source", "kube", "--kubeconfig", dir + "/none"}, code: 1, text: dir + "/none"},

		"unknown flag":       {args: []string{"--no-such-flag"}, code: 2, text: "--no-such-flag"},
		"argument":           {args: []string{"something"}, code: 2, text: "something"},
		"--source":           {args: []string{"--source", "etcd"}, code: 2, text: "--source"},
		"--source file:":     {args: []string{"--source", "file:"}, code: 2, text: "--source"},
		"no node name":       {args: []string{"--source", "kube", "--node-name", ""}, env: []string{"NODE_NAME="}, code: 2, text: "--node-name"},
		"--egress-port 0":    {args: []string{"--egress-port", "0"}, code: 2, text: "--egress-port"},
		"--egress-port big":  {args: []string{"--egress-port", "65536"}, code: 2, text: "--egress-port"},
		"--egress-port text": {args: []string{"--egress-port", "x"}, code: 2, text: "--egress-port"},
		"--http-address":     {args: []string{"--http-address", "9641"}, code: 2, text: "--http-address"},
		"--peer-address":     {args: []string{"--peer-address", "host"}, code: 2, text: "--peer-address"},
		"--collect-scope":    {args: []string{"--collect-scope", "zone"}, code: 2, text: "--collect-scope"},
		"--locality":         {args: []string{"--locality", "odd"}, code: 2, text: "--locality"},
		"--export-default":   {args: []string{"--export-default", "some"}, code: 2, text: "--export-default"},
		"--log-format":       {args: []string{"--log-format", "xml"}, code: 2, text: "--log-format"},
		"--log-level":        {args: []string{"--log-level", "loud"}, code: 2, text: "--log-level"},
		"--tracing":          {args: []string{"--tracing", "zipkin:127.0.0.1:1"}, code: 2, text: "--tracing"},
		"--tracing no port":  {args: []string{"--tracing", "otlp:host"}, code: 2, text: "--tracing"},
		"--takeover":         {args: []string{"--takeover=maybe"}, code: 2, text: `--takeover "maybe": must be true or false`},
		"--lift-taint":       {args: []string{"--lift-taint"}, code: 2, text: "--lift-taint"},
		"--require-identity": {args: []string{"--require-identity=maybe"}, code: 2, text: "--require-identity"},
		"empty socket path":  {args: []string{"--ads-socket", ""}, code: 2, text: "--ads-socket"},

		"FINGERPOST_TAKEOVER":   {env: []string{"FINGERPOST_TAKEOVER=perhaps"}, code: 2, text: `FINGERPOST_TAKEOVER="perhaps": must be true or false`},
		"FINGERPOST_LOCALITY":   {env: []string{"FINGERPOST_LOCALITY=odd"}, code: 2, text: "odd"},
		"FINGERPOST_LOG_FORMAT": {env: []string{"FINGERPOST_LOG_FORMAT="}, code: 2, text: "--log-format"},
	} {
		t.Run(name, func(t *testing.T) {
			s := testbed.NewNode(t)
			args := test.args
			if !strings.Contains(strings.Join(args, " "), "--source") {
				args = append(args, "--source", good)
			}
			testbed.CheckRefused(t, test.code, test.text, test.env, s.AgentArgs(args...)...)
			checkNoSockets(s, t)
		})
	}
	for _, flag := range []string{"--collect-limit", "--peer-fetch-limit", "--transcode-limit", "--work-limit"} {
		for _, value := range []string{"0", "-1", "x", "1.5", ""} {
			t.Run(flag+"="+value, func(t *testing.T) {
				s := testbed.NewNode(t)
				testbed.CheckRefused(t, 2, flag, nil, s.AgentArgs("--source", good, flag+"="+value)...)
				checkNoSockets(s, t)
			})
		}
	}
}

func TestInvalidLimitInTheEnvironmentLogsOneWarning(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	w.Serve("web-1-a", []string{"shop.Web"})
	cmd := exec.Command(testbed.Program, s.AgentArgs("--source", w.Write().Source(), "--transcode-limit", "2")...)
	cmd.Env = append(os.Environ(), "FINGERPOST_COLLECT_LIMIT=many", "FINGERPOST_WORK_LIMIT=100")
	a := s.StartAgentCommand(t, cmd).WaitReady()
	a.WaitLoggedOnce("FINGERPOST_COLLECT_LIMIT")
	a.WaitLoggedOnce("level=WARN")
	want := map[string]schedule.Setting{
		"collect-limit":    {From: "FINGERPOST_COLLECT_LIMIT", Warning: `FINGERPOST_COLLECT_LIMIT="many" is not a positive integer`},
		"peer-fetch-limit": {Limit: 64, From: "FINGERPOST_WORK_LIMIT"},
		"transcode-limit":  {Limit: 2, From: "--transcode-limit"},
		"work-limit":       {Limit: 64, From: "FINGERPOST_WORK_LIMIT"},
	}
	if got := a.Status().Limits; !maps.Equal(got, want) {
		t.Errorf("status has the limits %+v, want %+v", got, want)
	}
	if out := a.Run("status", "-o", "wide"); !regexp.MustCompile(`(?m)^collect-limit +off: FINGERPOST_COLLECT_LIMIT="many" is`).MatchString(out) || !regexp.MustCompile(`(?m)^transcode-limit +2 \(--transcode-limit\)$`).MatchString(out) {
		t.Errorf("status says\n%s", out)
	}
}

func TestEveryFlagOfTheAgentParsesAndIsListed(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	dir := t.TempDir()
	flags := []string{
		"--node-name=n7", "--source=" + w.Write().Source(), "--kubeconfig=" + dir + "/none",
		"--ads-socket=" + s.ADSSocket, "--admin-socket=" + s.AdminSocket, "--takeover",
		"--http-address=127.0.0.1:0", "--peer-address=127.0.0.1:0", "--peer-cert-dir=" + dir, "--state-dir=" + dir,
		"--egress-port=15001", "--collect-scope=node",
		"--collect-limit=1", "--peer-fetch-limit=2", "--transcode-limit=3", "--work-limit=1000",
		"--locality=zone", "--tracing=otlp:127.0.0.1:4317", "--export-default=all", "--export-from=prod", "--require-identity",
		"--redirect", "--redirect-cgroup=" + dir, "--redirect-dir=" + dir + "/pins",
		"--log-format=json", "--log-level=debug",
	}
	help, errs, code := testbed.RunCommand(t, "agent", "--help")
	if code != 0 || errs != "" {
		t.Errorf("agent --help: exit %d, %q", code, errs)
	}
	for _, f := range flags {
		name, _, _ := strings.Cut(f, "=")
		if !strings.Contains(help, name+" ") && !strings.Contains(help, name+"[=") {
			t.Errorf("agent --help does not list %s", name)
		}
	}
	a := s.StartAgentCommand(t, exec.Command(testbed.Program, append([]string{"agent"}, flags...)...)).WaitReady()
	st := a.Status()
	if st.Node != "n7" {
		t.Errorf("status names the node %q", st.Node)
	}
	for part, state := range st.Parts {
		if state != "on" && !strings.HasPrefix(state, "on: ") && !strings.HasPrefix(state, "off: ") && part != "locality" && part != "export" {
			t.Errorf("part %s is %q, want on, or off: reason", part, state)
		}
	}
	for _, part := range []string{"peers", "checkpoint", "takeover", "identity", "redirect", "http", "tracing"} {
		if st.Parts[part] == "" {
			t.Errorf("status does not have the part %s: %v", part, st.Parts)
		}
	}
	for line := range strings.Lines(a.Log.String()) {
		if !json.Valid([]byte(line)) {
			t.Errorf("with --log-format=json a line is %q", line)
		}
	}

	// Each flag can be set by its environment variable. A flag overrides its variable.
	a.Stop()
	cmd := exec.Command(testbed.Program, "agent", "--node-name=n8")
	cmd.Env = os.Environ()
	for _, f := range flags {
		name, value, ok := strings.Cut(f, "=")
		if !ok {
			value = "true"
		}
		cmd.Env = append(cmd.Env, "FINGERPOST_"+strings.ToUpper(strings.ReplaceAll(strings.TrimPrefix(name, "--"), "-", "_"))+"="+value)
	}
	if st := s.StartAgentCommand(t, cmd).WaitReady().Status(); st.Node != "n8" || st.Parts["tracing"] != "on" {
		t.Errorf("status of the agent configured by its environment: %+v", st)
	}
}

func TestBootstrapChecksItsFlagsAndPrintsValidConfiguration(t *testing.T) {
	t.Parallel()
	for name, args := range map[string][]string{
		"sotw with on-demand": {"--format", "envoy", "--node-id", "prod/a", "--api", "sotw", "--clusters", "on-demand"},
		"no format":           {"--node-id", "prod/a"},
		"format":              {"--format", "nginx", "--node-id", "prod/a"},
		"api":                 {"--format", "envoy", "--node-id", "prod/a", "--api", "rest"},
		"clusters":            {"--format", "envoy", "--node-id", "prod/a", "--clusters", "few"},
		"no node id":          {"--format", "envoy"},
		"node id":             {"--format", "envoy", "--node-id", "a"},
		"namespace":           {"--format", "envoy", "--node-id", "Prod/a"},
		"long socket path":    {"--format", "envoy", "--node-id", "prod/a", "--ads-socket", "/" + strings.Repeat("x", 107)},
		"relative socket":     {"--format", "envoy", "--node-id", "prod/a", "--ads-socket", "ads.sock"},
		"unknown flag":        {"--format", "envoy", "--what"},
	} {
		t.Run(name, func(t *testing.T) {
			testbed.CheckRefused(t, 2, "", []string{"POD_NAMESPACE=", "POD_NAME="}, append([]string{"bootstrap"}, args...)...)
		})
	}
	for _, args := range [][]string{{"--api", "delta"}, {"--api", "sotw"}, {"--api", "sotw", "--clusters", "all"}, {"--admin-socket-envoy", "/tmp/envoy.sock"}} {
		out, errs, code := testbed.RunCommand(t, append([]string{"bootstrap", "--format", "envoy", "--node-id", "prod/a-1", "--ads-socket", "/run/x/ads.sock"}, args...)...)
		var conf struct {
			Node             struct{ ID string }
			DynamicResources map[string]any `json:"dynamic_resources"`
			StaticResources  map[string]any `json:"static_resources"`
		}
		if err := yaml.Unmarshal([]byte(out), &conf); err != nil || code != 0 || errs != "" {
			t.Fatalf("bootstrap %v: exit %d, %q, %v", args, code, errs, err)
		}
		if conf.Node.ID != "prod/a-1" || conf.DynamicResources["ads_config"] == nil || !strings.Contains(out, "/run/x/ads.sock") {
			t.Errorf("bootstrap %v: %s", args, out)
		}
	}
	out, errs, code := testbed.RunCommandWith(t, []string{"POD_NAMESPACE=prod", "POD_NAME=a-2"}, "bootstrap", "--format", "grpc")
	var conf struct {
		Servers []struct {
			URI string `json:"server_uri"`
		} `json:"xds_servers"`
		Node struct{ ID string }
	}
	if err := json.Unmarshal([]byte(out), &conf); err != nil || code != 0 || errs != "" {
		t.Fatalf("bootstrap --format grpc: exit %d, %q, %v", code, errs, err)
	}
	if conf.Node.ID != "prod/a-2" || len(conf.Servers) != 1 || !strings.HasPrefix(conf.Servers[0].URI, "unix:") {
		t.Errorf("bootstrap --format grpc: %s", out)
	}
}

func TestVersionAndUsageErrors(t *testing.T) {
	t.Parallel()
	out, errs, code := testbed.RunCommand(t, "version")
	if code != 0 || errs != "" || !strings.HasPrefix(out, "fingerpost ") || strings.Count(out, "\n") != 1 {
		t.Errorf("version: exit %d, %q, %q", code, out, errs)
	}
	if short, _, code := testbed.RunCommand(t, "--version"); code != 0 || short != out {
		t.Errorf("--version: exit %d, %q; want %q", code, short, out)
	}
	testbed.CheckRefused(t, 2, "no-such-command", nil, "no-such-command")
	testbed.CheckRefused(t, 2, "did you mean services?", nil, "sevices")
	testbed.CheckRefused(t, 2, "did you mean workload?", nil, "explain", "wrkload", "shop/cart")
	testbed.CheckRefused(t, 2, "did you mean --output?", nil, "services", "--outptu", "json")
	testbed.CheckRefused(t, 2, "did you mean diagnostics owners?", nil, "help", "owner")
	testbed.CheckRefused(t, 2, "no-such-command", nil, "help", "no-such-command")
	testbed.CheckRefused(t, 2, "explain nothing", nil, "help", "explain", "nothing")
	testbed.CheckRefused(t, 2, "tcsh", nil, "completion", "tcsh")
	testbed.CheckRefused(t, 2, "--admin-socket must not be empty", nil, "diagnostics", "paths", "--admin-socket", "")
	testbed.CheckRefused(t, 2, "--redirect requires --format envoy", nil, "bootstrap", "--format", "grpc", "--redirect", "--node-id", "prod/web")
	testbed.CheckRefused(t, 2, `FINGERPOST_TIMEOUT="soon": must be a duration`, []string{"FINGERPOST_TIMEOUT=soon"}, "wait", "--service", "shop.Web")
	testbed.CheckRefused(t, 2, `FINGERPOST_EGRESS_PORT="x": must be an integer`, []string{"FINGERPOST_EGRESS_PORT=x"}, "agent")
	if out, errs, code := testbed.RunCommand(t, "help", "explain", "call"); code != 0 || errs != "" || !strings.Contains(out, "--authority") {
		t.Errorf("help explain call: exit %d, %q, %q", code, out, errs)
	}
	testbed.CheckRefused(t, 2, "more", nil, "version", "more")
	testbed.CheckRefused(t, 2, "node", nil, "explain", "node", "x")
	testbed.CheckRefused(t, 2, "NAMESPACE/NAME", nil, "explain", "pod", "web")
	testbed.CheckRefused(t, 2, "", nil, "explain", "service")
	testbed.CheckRefused(t, 2, "xml", nil, "status", "-o", "xml")
	testbed.CheckRefused(t, 2, "--type", nil, "diagnostics", "xds", "get")
	testbed.CheckRefused(t, 2, "secrets", nil, "diagnostics", "xds", "get", "--type", "secrets")
	testbed.CheckRefused(t, 2, "xml", nil, "diagnostics", "xds", "get", "--type", "clusters", "-o", "xml")
	testbed.CheckRefused(t, 2, "--node-id", nil, "diagnostics", "xds", "get", "--type", "clusters", "--node-id", "web")
}
