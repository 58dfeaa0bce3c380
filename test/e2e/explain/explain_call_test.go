//go:build integration

package explain_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/genproto/googleapis/rpc/code"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
	"github.com/fingerpost/fingerpost/xds/unknown"
)

// makeCall makes the call of a fault and returns its status.
func (w *faultSetup) makeCall(t *testing.T, f explainedFault) *status.Status {
	t.Helper()
	ctx := testbed.WithTimeout(t)
	var conn *grpc.ClientConn
	switch f.by {
	case byEnvoy:
		conn = w.envoy.Conn
		if f.authority != "" {
			conn = testbed.Dial(t, conn.Target(), grpc.WithAuthority(f.authority))
		}
	default:
		authority := f.authority
		if authority == "" {
			authority = "127.0.0.1"
		}
		conn = testbed.Dial(t, "unix://"+filepath.Join(filepath.Dir(w.node.ADSSocket), "unknown.sock"), grpc.WithAuthority(authority))
		ctx = metadata.AppendToOutgoingContext(ctx, unknown.NodeHeader, f.from)
	}
	return status.Convert(conn.Invoke(ctx, f.path, &wrapperspb.StringValue{}, &emptypb.Empty{}))
}

// explainCall runs fingerpost explain call. It returns the first line of the text output, and
// the JSON output.
func explainCall(a *testbed.Agent, f explainedFault) (line string, e agent.CallExplanation, err error) {
	a.T.Helper()
	args := []string{"explain", "call", "-o", "wide", "--from", f.from, f.path}
	if f.authority != "" {
		args = append(args, "--authority", f.authority)
	}
	line, _, _ = strings.Cut(a.Run(args...), "\n")
	return line, e, json.Unmarshal([]byte(a.Run(append(args, "-o", "json")...)), &e)
}

// configVerdict returns an explanation without its leading summary of failed calls, which depends on the calls that
// were made in the last minute.
func configVerdict(text string) string {
	if _, rest, ok := strings.Cut(text, ". Configuration: "); ok && strings.HasPrefix(text, "FAILING: ") {
		return rest
	}
	return text
}

// CodeName returns the name of a code as in the gRPC specification, such as UNAVAILABLE.
func CodeName(c codes.Code) string { return code.Code(c).String() }

// checkFault waits until the first line of the explanation names the fault and its code. If the
// fault has a real call, the call must get the same code and message.
func (w *faultSetup) checkFault(t *testing.T, f explainedFault) {
	t.Helper()
	prefix := fmt.Sprintf("%s calling %s: %s: ", f.from, f.path, CodeName(f.code))
	rig.Eventually(t, testbed.Timeout, func() error {
		line, e, err := explainCall(w.agent, f)
		if err != nil {
			return err
		}
		if !strings.HasPrefix(configVerdict(line), prefix) || !strings.Contains(line, f.says) {
			return fmt.Errorf("explain call says\n%s\nwant %s… with %q", line, prefix, f.says)
		}
		if e.Code != CodeName(f.code) || e.Do == "" || !strings.HasPrefix(configVerdict(e.Verdict), prefix) {
			return fmt.Errorf("in JSON: %+v", e)
		}
		if err := checkShortForm(w.agent, f); err != nil {
			return err
		}
		if f.by == notCalled {
			return nil
		}
		if st := w.makeCall(t, f); st.Code() != f.code || e.Message != "" && st.Message() != e.Message {
			return fmt.Errorf("the call gets %s %q; explain call says %s %q", st.Code(), st.Message(), e.Code, e.Message)
		}
		return nil
	})
}

// checkShortForm checks that the default output names the fault and a next step, without xDS details.
func checkShortForm(a *testbed.Agent, f explainedFault) error {
	out := a.Run("explain", "call", "--from", f.from, "--authority", f.authority, f.path)
	hasDetails := strings.Contains(out, "\n  cds ") || strings.Contains(out, "Next: nothing")
	lacksNextStep := f.code != codes.OK && !strings.Contains(out, "\nNext: ")
	if hasDetails || lacksNextStep || !strings.Contains(strings.Join(strings.Fields(out), " "), f.says) {
		return fmt.Errorf("the short form, which must name %q, is:\n%s", f.says, out)
	}
	return nil
}

// newFaultSetup starts the agent and its clients, and changes the pods once all services work.
func newFaultSetup(t *testing.T) *faultSetup {
	w := &faultSetup{Manifest: testbed.NewManifest(t), node: testbed.NewNode(t)}
	w.unservedFaults()
	w.namedFaults()
	w.authorities()
	w.providedFaults()
	w.agent = w.node.StartAgent(t, "--source", w.Write().Source(), "--export-from", "give").WaitReady()
	for _, f := range w.faults {
		if f.by != byUnknown {
			continue
		}
		reply := map[string]client.Reply{"nack/caller": {Nack: "shop.Web is not to my taste"}, "mute/caller": {Silent: true}}[f.from]
		c := testbed.ConnectADS(t, w.node.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: f.from},
			Reply: func(client.Response) client.Reply { return reply }})
		c.MustSubscribe(xds.Cluster)
	}
	w.envoy = w.node.StartSidecar(t, "delta", "prod/web")
	for _, s := range []string{"NotReady", "Terminating", "Evicted", "Draining", "Zero", "Fine"} {
		if _, err := testbed.Call(t, w.envoy.Conn, "shop."+s); err != nil {
			t.Fatalf("before the changes a call of shop.%s gets %v", s, err)
		}
	}
	for _, change := range w.changes {
		change()
	}
	w.Write()
	return w
}

// The first line names the fault, and the code is that of a real call.
func TestExplainCallNamesEachFaultInOneLine(t *testing.T) {
	w := newFaultSetup(t)
	for _, f := range w.faults {
		t.Run(f.name, func(t *testing.T) { w.checkFault(t, f) })
	}
	if n := len(w.faults); n < 20 {
		t.Errorf("only %d faults", n)
	}

	t.Run("restricted to a namespace", func(t *testing.T) { checkRestrictedFaults(t, w) })
	t.Run("client rejects later endpoints", func(t *testing.T) {
		var reject atomic.Bool
		c := testbed.ConnectADS(t, w.node.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: "prod/picky"}, Reply: func(r client.Response) client.Reply {
			if reject.Load() {
				return client.Reply{Nack: "too many endpoints"}
			}
			return client.Reply{}
		}})
		c.MustSubscribe(xds.Cluster)
		f := explainedFault{from: "prod/picky", path: "/shop.Fine/Say", code: codes.Unavailable, says: "the client has not received the endpoints of prod/shop.Fine yet: not requested"}
		w.checkFault(t, f)
		c.MustSubscribe(xds.Endpoint, "prod/shop.Fine")
		f.code, f.says = codes.OK, "routed to 1 endpoint of ReplicaSet/fine"
		w.checkFault(t, f)
		reject.Store(true)
		w.Serve("fine-1-b", []string{"shop.Fine"})
		w.Write()
		f.says = "routed to 2 endpoints of ReplicaSet/fine; using a previous version (endpoints of prod/shop.Fine: rejected at "
		w.checkFault(t, f)
	})
	t.Run("client keeps resources from an earlier connection", func(t *testing.T) {
		var earlier client.Memory
		name := "refused/shop.Web"
		earlier.Resources[xds.Cluster] = map[string]client.Resource{name: {Name: name, Version: "1"}}
		c := testbed.ConnectADS(t, w.node.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: "refused/keeper"}, Memory: earlier})
		c.MustSubscribe(xds.Cluster)
		w.checkFault(t, explainedFault{from: "refused/keeper", path: "/shop.Web/Say", code: codes.OK, says: "the client keeps using its last cluster and endpoints; shop.Web in namespace refused: discovery of ReplicaSet/refused-1 failed"})
	})
	t.Run("collect in progress", func(t *testing.T) {
		p, _ := w.Serve("slow-1-a", []string{"shop.Slow"}, grpc.StreamInterceptor(neverAnswer))
		p.Namespace = "slow"
		c := testbed.ConnectADS(t, w.node.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: "slow/caller"}})
		c.MustSubscribe(xds.Cluster)
		w.Write()
		w.checkFault(t, explainedFault{from: "slow/caller", path: "/shop.Slow/Say", code: codes.Unavailable, says: "shop.Slow in namespace slow: discovery of ReplicaSet/slow-1 ", by: byUnknown})
	})
	t.Run("client without a sidecar", func(t *testing.T) {
		conn := w.node.DialProxyless(t, "back/grpc", "shop.Back")
		if _, err := testbed.Call(t, conn, "shop.Back"); err != nil {
			t.Fatal(err)
		}
		w.checkFault(t, explainedFault{from: "back/grpc", path: "/shop.Back/Say", code: codes.OK, says: "routed to 1 endpoint of ReplicaSet/back"})
		w.checkFault(t, explainedFault{from: "back/grpc", path: "/shop.Nobody/Say", code: codes.Unavailable, says: "unknown service shop.Nobody"})
	})
	t.Run("broken source", func(t *testing.T) {
		w.WriteText("kind: [\n")
		w.checkFault(t, explainedFault{from: "prod/web", path: "/shop.Fine/Say", code: codes.OK, says: "based on data that is ", by: byEnvoy})
		w.Write()
		w.checkFault(t, explainedFault{from: "prod/web", path: "/shop.Fine/Say", code: codes.OK, says: "routed to 2 endpoints of ReplicaSet/fine", by: byEnvoy})
	})
	t.Run("client of another node", func(t *testing.T) {
		line, e, err := explainCall(w.agent, explainedFault{from: "lone/far-1-a", authority: "web:80", path: "/shop.Web/Say"})
		if want := `lone/far-1-a calling /shop.Web/Say: unknown to this agent: the pod runs on node "n2", but this agent runs on "n1"`; err != nil || line != want || e.Code != "" {
			t.Errorf("explain call says %q, code %q, %v, want %q", line, e.Code, err, want)
		}
		if want := "run on the agent of node n2: fingerpost explain call --from lone/far-1-a --authority web:80 /shop.Web/Say"; e.Do != want {
			t.Errorf("do: %s, want %s", e.Do, want)
		}
	})
	t.Run("steps", func(t *testing.T) { checkSteps(t, w.agent) })
	t.Run("usage", func(t *testing.T) {
		testbed.CheckRefused(t, 2, "--from", nil, "explain", "call", "/shop.Fine/Say", "--admin-socket", w.node.AdminSocket)
		testbed.CheckRefused(t, 2, "NAMESPACE/NAME", nil, "explain", "call", "--from", "web", "/shop.Fine/Say", "--admin-socket", w.node.AdminSocket)
		testbed.CheckRefused(t, 2, "xml", nil, "explain", "call", "--from", "prod/web", "/shop.Fine/Say", "-o", "xml", "--admin-socket", w.node.AdminSocket)
		testbed.CheckRefused(t, 2, "arg", nil, "explain", "call", "--from", "prod/web", "--admin-socket", w.node.AdminSocket)
	})
	t.Run("completion", func(t *testing.T) {
		for want, args := range map[string][]string{
			"/shop.Fine/\n":      {"explain", "call", "--from", "prod/web", "--admin-socket", w.node.AdminSocket, "/shop.F"},
			"nack/caller\n":      {"explain", "call", "--admin-socket", w.node.AdminSocket, "--from", "nack/"},
			"prod/drain-1-a\n":   {"explain", "pod", "--admin-socket", w.node.AdminSocket, "prod/dr"},
			"shop.v1.Checkout\n": {"explain", "service", "--admin-socket", w.node.AdminSocket, "shop.v1."},
			"back/back\n":        {"explain", "workload", "--admin-socket", w.node.AdminSocket, "back/"},
		} {
			if out, _, code := testbed.RunCommand(t, append([]string{"__complete"}, args...)...); code != 0 || !strings.HasPrefix(out, want) {
				t.Errorf("%v completes to %q, exit %d, want %q", args, out, code, want)
			}
		}
	})
	t.Run("workload", func(t *testing.T) { checkWorkloads(t, w.agent) })
	t.Run("next revision serves other services", func(t *testing.T) {
		next := w.Add(testbed.NewPod("rival-2-a", testbed.NextAddr(), 50051))
		next.Annotations = map[string]string{"fingerpost.dev/services": "50051=shop.More"}
		next.CreationTimestamp = metav1.NewTime(time.Now())
		w.Write()
		rig.Eventually(t, testbed.Timeout, func() error {
			out := w.agent.Run("explain", "workload", "-o", "wide", "prod/rival")
			if want := "ReplicaSet/rival-2 adds shop.More and drops shop.Model, compared with uid-rival-1/1"; !strings.Contains(out, want) {
				return fmt.Errorf("explain workload does not say %q:\n%s", want, out)
			}
			return nil
		})
	})
}

// checkSteps checks the lines below the first line, and the list of decisions.
func checkSteps(t *testing.T, a *testbed.Agent) {
	out := a.Run("explain", "call", "-o", "wide", "--from", "prod/web", "/shop.Mixed/Say")
	for _, want := range []string{
		"identity", "prod/web, claimed by node.id (not authenticated: ",
		"client", "connected since ",
		`route "by-name" of virtual host "egress"`,
		"prod/shop.Mixed: in the caller's namespace",
		"1: ReplicaSet/mixed, without a Service",
		"ReplicaSet/mixed-1, known, discovered by self at ", "its pods serve different services: 1 variant",
		"cluster of prod/shop.Mixed: acknowledged at ", "endpoints of prod/shop.Mixed: acknowledged at ",
		`pod prod/mixed-1-a on node "n1", serving`,
		`pod prod/mixed-1-b on node "n1": the pods of its revision run different images`,
		"code", "OK", "do", "run fingerpost explain pod",
		"collect-ended: ReplicaSet/mixed-1: known", "service-added: prod/shop.Mixed: provided by ReplicaSet/mixed",
	} {
		if !strings.Contains(out, want) {
			t.Errorf("explain call does not say %q:\n%s", want, out)
		}
	}
	if out := a.Run("explain", "call", "-o", "wide", "--from", "prod/web", "/shop.Next/Say"); !strings.Contains(out, "inherited from ReplicaSet/next-1 (uid-next-1/1) because discovery has not ruled it out") {
		t.Errorf("explain call does not say from which revision the service is inherited:\n%s", out)
	}
	e := testbed.CheckKeys(t, "call", testbed.QueryJSON(t, a, "explain", "call", "--from", "nack/caller", "/shop.Web/Say"),
		"verdict", "facts", "from", "authority", "path", "code", "message", "cause", "do", "route", "shares", "cluster", "endpoints", "absent", "decisions", "reported")
	var kinds []string
	for _, d := range e["decisions"].([]any) {
		kinds = append(kinds, d.(map[string]any)["kind"].(string))
	}
	for _, want := range []string{"nack", "quarantine", "collect-begun", "collect-ended", "service-added", "pods"} {
		if !slices.Contains(kinds, want) {
			t.Errorf("no decision of the kind %q: %v", want, kinds)
		}
	}
	ends := testbed.CheckList(t, "endpoints", e["endpoints"], 1)
	testbed.CheckKeys(t, "endpoint", ends[0], "address", "pod", "node", "state")
	if code, body, err := a.Get("/decisions?service=shop.Zero&last=1"); err != nil || code != http.StatusOK || !strings.Contains(body, "service-added: prod/shop.Zero") {
		t.Errorf("/decisions: %d, %s, %v", code, body, err)
	}
	if code, body, err := a.Get("/decisions?owner=ReplicaSet/zero&namespace=prod"); err != nil || code != http.StatusOK || !strings.Contains(body, "pods of ReplicaSet/zero-1: ") {
		t.Errorf("/decisions: %d, %s, %v", code, body, err)
	}
	if code, _, err := a.Get("/decisions?last=x"); err != nil || code == http.StatusOK {
		t.Errorf("/decisions?last=x: %d, %v", code, err)
	}
	if out := a.Run("explain", "call", "-o", "wide", "--from", "prod/web", "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"); !strings.Contains(out, ": OK: the agent serves server reflection") {
		t.Errorf("reflection: %s", out)
	}
}

func checkWorkloads(t *testing.T, a *testbed.Agent) {
	for name, want := range map[string][]string{
		"prod/late":             {"Deployment/late in namespace prod serves shop.NotReady with 0 pods; excluded: pod prod/late-1-a (is not ready)", "ReplicaSet/late-1 (uid-late-1/1) with 0 pods, known, discovered by self at "},
		"prod/ReplicaSet/zero":  {"serves shop.Zero with 0 pods", "pods of ReplicaSet/zero-1: "},
		"prod/Deployment/mixed": {"serves shop.Mixed, shop.Other with 2 pods"},
		"prod/rival":            {"receives no calls; another workload provides shop.Model", "ReplicaSet/rival-1 is behind prod/rival"},
		"prod/shared":           {"with 1 pod; excluded: pod prod/shared-1-a (its IP address is in use by another running pod"},
		"unready/unready":       {"serves no known gRPC services; excluded: pod unready/unready-1-a (is not ready)"},
		"prod/next":             {"serves shop.Next with 1 pod", "ReplicaSet/next-2 serves shop.Next, inherited from ReplicaSet/next-1 (uid-next-1/1)"},
		"tls/tls":               {"serves no known gRPC services; excluded: pod tls/tls-1-a (port ", "collect-ended: ReplicaSet/tls-1: none: port "},
	} {
		out := a.Run("explain", "workload", "-o", "wide", name)
		line, rest, _ := strings.Cut(out, "\n")
		if !strings.Contains(line, want[0]) {
			t.Errorf("explain workload %s says %q, want %q", name, line, want[0])
		}
		for _, w := range want[1:] {
			if !strings.Contains(rest, w) {
				t.Errorf("explain workload %s does not say %q:\n%s", name, w, out)
			}
		}
	}
	testbed.CheckRefused(t, 1, "workload prod/none not found", nil, "explain", "workload", "prod/none", "--admin-socket", a.AdminSocket)
	testbed.CheckRefused(t, 2, "NAMESPACE/NAME", nil, "explain", "workload", "none", "--admin-socket", a.AdminSocket)
}

// An agent that is not ready serves no clients, so every call fails for this reason.
func TestExplainCallSaysThatTheAgentIsNotReady(t *testing.T) {
	t.Parallel()
	t.Run("owners are being collected", func(t *testing.T) {
		w := &faultSetup{Manifest: testbed.NewManifest(t), node: testbed.NewNode(t)}
		w.Serve("slow-1-a", []string{"shop.Slow"}, grpc.StreamInterceptor(neverAnswer))
		w.agent = w.node.StartAgent(t, "--source", w.Write().Source()).WaitLive()
		c := testbed.ConnectADS(t, w.node.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: "prod/web"}})
		c.MustSubscribe(xds.Cluster)
		w.checkFault(t, explainedFault{from: "prod/web", path: "/shop.Slow/Say", code: codes.Unavailable, says: "the agent is not ready: discovery pending for 1 revision: prod/ReplicaSet/slow-1 (collecting)", by: byUnknown})
	})
	t.Run("source that cannot be read", func(t *testing.T) {
		w := &faultSetup{Manifest: testbed.NewManifest(t), node: testbed.NewNode(t)}
		kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
		text := fmt.Sprintf(`{"apiVersion":"v1","kind":"Config","current-context":"c","clusters":[{"name":"c","cluster":{"server":"http://%s:1"}}],
			"contexts":[{"name":"c","context":{"cluster":"c","user":"u"}}],"users":[{"name":"u","user":{}}]}`, testbed.NextAddr())
		if err := os.WriteFile(kubeconfig, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		w.agent = w.node.StartAgent(t, "--source", "kube", "--kubeconfig", kubeconfig).WaitLive()
		c := testbed.ConnectADS(t, w.node.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: "prod/web"}})
		c.MustSubscribe(xds.Cluster)
		w.checkFault(t, explainedFault{from: "prod/web", path: "/shop.Web/Say", code: codes.Unavailable, says: "connection refused", by: byUnknown})
		w.checkFault(t, explainedFault{from: "prod/web", path: "/shop.Web/Say", code: codes.Unavailable, says: "the agent is not ready: cache not synced: ", by: byUnknown})
	})
}
