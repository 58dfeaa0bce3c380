package traffic

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

// tapAnswers returns the responses of an agent with the pods web-1, cart-1 and old-1 in namespace shop. The first two
// have sidecars.
func tapAnswers() map[string]any {
	owner := func(name, pod string) map[string]any {
		return map[string]any{"namespace": "shop", "name": "ReplicaSet/" + name + "-5f", "workload": "ReplicaSet/" + name, "pods": []string{"shop/" + pod}, "key": name}
	}
	return map[string]any{
		"/calls": sampleReports(), "/calls/recent": []callstats.Call{}, "/services": []map[string]any{{"namespace": "shop", "name": "shop.v1.Cart"}},
		"/owners":  []map[string]any{owner("web", "web-1"), owner("cart", "cart-1"), owner("old", "old-1"), owner("idle", "idle-1")},
		"/proxies": []map[string]any{{"id": "shop/web-1"}, {"id": "shop/cart-1"}, {"id": "shop/idle-1"}},
	}
}

func TestTapPrintsEachCallOnce(t *testing.T) {
	a := startFakeAgent(t, tapAnswers())
	call := func(id uint64, status, reason string) callstats.Call {
		caller, callee := web, cart
		caller.Pod, callee.Pod = "web-1", "cart-1"
		return callstats.Call{
			ID: id, Time: time.Date(2026, 12, 1, 10, 0, int(id), 0, time.Local), Caller: caller, Callee: callee, Method: "shop.v1.Cart/Get",
			Status: status, Reason: reason, Seconds: 0.00375,
		}
	}
	a.set("/calls/recent", []callstats.Call{call(1, "OK", "")})
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	lines := make(chan string, 100)
	ended := make(chan error)
	go func() {
		ended <- a.command(ctx, []string{"tap", "cart", "-n", "shop", "--since", "5m"}, func(cmd *cobra.Command) { cmd.SetOut(lineWriter(lines)); cmd.SetErr(lineWriter(lines)) }).Execute()
	}()
	next := func(want string) {
		t.Helper()
		select {
		case line := <-lines:
			checkWords(t, "tap", line, want)
		case err := <-ended:
			t.Fatalf("tap ended: %v", err)
		}
	}
	if line := <-lines; !strings.HasPrefix(line, "fingerpost: calls before ") || !strings.HasSuffix(line, " are unavailable because the agent started then on 1 node\n") {
		t.Errorf("of the gap it says %s", line)
	}
	next("10:00:01.000 web-1 → cart-1 shop.v1.Cart/Get OK 3.75ms")
	gone := call(3, "DEADLINE_EXCEEDED", "")
	gone.Callee, gone.Authority, gone.Message, gone.Deadline, gone.Attempts = callstats.Party{}, "cart:80", "no\nanswer", 0.004, 2
	a.set("/calls/recent", []callstats.Call{call(1, "OK", ""), call(2, "UNAVAILABLE", "connection refused"), gone})
	next("10:00:02.000 web-1 → cart-1 shop.v1.Cart/Get UNAVAILABLE 3.75ms connection refused")
	next(`10:00:03.000 web-1 → cart:80 shop.v1.Cart/Get DEADLINE_EXCEEDED 3.75ms deadline of 4ms exceeded (2 attempts)`)
	stop()
	if err := <-ended; err != nil {
		t.Errorf("tap ends with %v", err)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if want := "since=20s&tap=shop%2Fcart-1&tap=shop%2Fweb-1&workload=shop%2FDeployment%2Fcart"; a.queries[0] != want {
		t.Errorf("it asks for %s, want %s", a.queries[0], want)
	}
}

func TestTapBeginsWithTheNextCall(t *testing.T) {
	a := startFakeAgent(t, tapAnswers())
	old := []callstats.Call{{ID: 1, Method: "old"}}
	a.set("/calls/recent", old)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	lines, ended := make(chan string, 100), make(chan error)
	go func() {
		ended <- a.command(ctx, []string{"tap", "--failed"}, func(cmd *cobra.Command) { cmd.SetOut(lineWriter(lines)) }).Execute()
	}()
	rig.Eventually(t, 30*time.Second, func() error {
		a.mu.Lock()
		defer a.mu.Unlock()
		if len(a.queries) < 2 {
			return errors.New("tap does not ask again")
		}
		return nil
	})
	a.set("/calls/recent", append(old, callstats.Call{ID: 2, Method: "new"}))
	if line := <-lines; !strings.Contains(line, "new") {
		t.Errorf("it prints %s", line)
	}
	stop()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

// lineWriter sends each write to a channel.
type lineWriter chan string

func (w lineWriter) Write(p []byte) (int, error) {
	w <- string(p)
	return len(p), nil
}

func TestTapFindsWhatIsMeant(t *testing.T) {
	a := startFakeAgent(t, tapAnswers())
	deleted := cart
	deleted.Pod = "cart-0"
	a.set("/calls/recent", []callstats.Call{{Callee: deleted}, {Caller: deleted}})
	for _, test := range []struct {
		namespace, arg string
		want           tapTarget
		failure        string
	}{
		{"", "cart-1", tapTarget{Pod: "shop/cart-1", Workload: "shop/Deployment/cart"}, ""},
		{"bank", "shop/cart-1", tapTarget{Pod: "shop/cart-1", Workload: "shop/Deployment/cart"}, ""},
		{"", "cart-0", tapTarget{Pod: "shop/cart-0", Workload: "shop/Deployment/cart"}, ""},
		{"shop", "pod/cart-0", tapTarget{Pod: "shop/cart-0", Workload: "shop/Deployment/cart"}, ""},
		{"shop", "deploy/cart", tapTarget{Workload: "shop/Deployment/cart"}, ""},
		{"shop", "cart", tapTarget{Workload: "shop/Deployment/cart"}, ""},
		{"shop", "svc/cart", tapTarget{Service: "shop/cart"}, ""},
		{"shop", "svc/never-called", tapTarget{Service: "shop/never-called"}, ""},
		{"", "svc/never-called", tapTarget{}, "svc/never-called requires -n NAMESPACE"},
		{"", "gone", tapTarget{Service: "shop/gone"}, ""},
		{"shop", "shop.v1.Cart", tapTarget{Service: "shop.v1.Cart"}, ""},
		{"shop", "other.v1.Thing", tapTarget{Service: "other.v1.Thing"}, ""},
		{"shop", "crat", tapTarget{}, "pod, workload or service crat not found in namespace shop; did you mean cart?"},
		{"bank", "cart", tapTarget{}, "pod, workload or service cart not found in namespace bank; did you mean shop/cart?"},
	} {
		src := agentclient.ForNode(a.socket)
		src.Namespace = test.namespace
		got, err := findTapTarget(t.Context(), src, test.arg)
		if test.failure == "" && err != nil || test.failure != "" && (err == nil || err.Error() != test.failure) || got != test.want {
			t.Errorf("%s in %q: %+v, %v, want %+v, %s", test.arg, test.namespace, got, err, test.want, test.failure)
		}
	}
	if _, _, err := a.run(t, "tap"); err == nil || !strings.Contains(err.Error(), "specify a pod, workload or service") {
		t.Errorf("tap without an argument: %v", err)
	}
}

func TestTapWarnsAboutAnUnknownMethod(t *testing.T) {
	a := startFakeAgent(t, tapAnswers())
	for method, want := range map[string]string{
		"Get":               "",
		"/shop.v1.Cart/Get": "",
		"get":               "did you mean Get?",
		"Cart/Get":          "did you mean shop.v1.Cart/Get?",
		"Unrelated":         "method Unrelated yet\n",
	} {
		_, errs, err := a.run(t, "tap", "--failed", "--watch=false", "--since=1m", "--method", method)
		if err != nil || !strings.Contains(errs, want) || strings.Contains(errs, "no call metrics") != (want != "") {
			t.Errorf("--method %s: %v, %q; want %q", method, err, errs, want)
		}
	}
}

func TestUnreadyPodsAreFound(t *testing.T) {
	answers := tapAnswers()
	answers["/owners?unready=true"], answers["/owners"] = answers["/owners"], []any{}
	a := startFakeAgent(t, answers)
	if out, _, err := a.run(t, "__complete", "tap", "shop/cart-"); err != nil || !strings.HasPrefix(out, "shop/cart-1\n") {
		t.Errorf("the completions are %q, %v", out, err)
	}
	src := agentclient.ForNode(a.socket)
	if got, err := findTapTarget(t.Context(), src, "shop/cart-1"); err != nil || got.Workload != "shop/Deployment/cart" {
		t.Errorf("the tap target is %+v, %v", got, err)
	}
	s := subject{kind: "pod", name: "shop/cart-1"}
	if s.findRevision(t.Context(), src); s.revision != "cart-5f" {
		t.Errorf("the revision is %q", s.revision)
	}
}

func TestTapSaysThatItsTargetHasNoSidecar(t *testing.T) {
	answers := tapAnswers()
	answers["/calls"] = []callstats.Report{}
	a := startFakeAgent(t, answers)
	for workload, want := range map[string]string{
		"shop/Deployment/old":  "fingerpost: Deployment/old has no connected sidecar on this node, so only its inbound calls are shown; to add one: kubectl -n shop label deployment old fingerpost.dev/inject=envoy\n",
		"shop/Deployment/idle": "",
	} {
		var errs strings.Builder
		f := follower{src: agentclient.ForNode(a.socket), errs: &errs, target: tapTarget{Workload: workload}, warned: map[string]bool{}}
		f.src.Namespace = "shop"
		for range 2 {
			if err := f.chooseTaps(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if errs.String() != want {
			t.Errorf("%s: %q, want %q", workload, errs.String(), want)
		}
	}
}

func TestMissingSidecarsAreNamed(t *testing.T) {
	owner := func(namespace, name string, pods ...string) agent.OwnerView {
		return agent.OwnerView{Namespace: namespace, Name: name + "-1", Workload: name, Pods: pods}
	}
	owners := []agent.OwnerView{
		owner("shop", "ReplicaSet/web", "shop/web-1"), owner("shop", "ReplicaSet/web", "shop/web-2"), owner("shop", "ReplicaSet/legacy", "shop/legacy-1"),
		owner("shop", "ReplicaSet/gone"), owner("shop", "StatefulSet/db", "shop/db-0"), owner("bank", "Pod/once", "bank/once"),
	}
	found := withoutSidecar(owners, []client{{ID: "shop/web-2"}})
	const tail = " no connected sidecar, so outbound calls are not reported; to add one"
	for args, want := range map[string]string{
		"shop":           "Deployment/legacy and 1 other have" + tail + ": kubectl -n shop label deployment legacy fingerpost.dev/inject=envoy",
		"shop db":        "StatefulSet/db and 1 other have" + tail + ": kubectl -n shop label statefulset db fingerpost.dev/inject=envoy",
		" bank/pod/once": "bank/Pod/once has" + tail + ", recreate the pod with the label fingerpost.dev/inject=envoy",
		" legacy":        "shop/Deployment/legacy has" + tail + ": kubectl -n shop label deployment legacy fingerpost.dev/inject=envoy",
		"":               "",
		"other":          "",
	} {
		namespace, names, _ := strings.Cut(args, " ")
		if got := strings.Join(describeWithoutSidecar(found, namespace, strings.Fields(names)), "\n"); got != want {
			t.Errorf("%q: %s, want %s", args, got, want)
		}
	}
}

func TestTapAsksOnlyWhereCallersRun(t *testing.T) {
	answers := tapAnswers()
	answers["/proxies"] = []map[string]any{{"id": "shop/web-1", "agent": "n1"}, {"id": "shop/cart-1", "agent": "n2"}, {"id": "shop/idle-1", "agent": "n3"}}
	for target, want := range map[tapTarget]string{
		{Pod: "shop/cart-1", Workload: "shop/Deployment/cart"}: "[shop/cart-1 shop/web-1] [n1 n2]",
		{Service: "shop/cart"}:                                 "[shop/web-1] [n1]",
		{Service: "shop.v1.Cart"}:                              "[shop/web-1] [n1]",
		{Service: "shop/never-called"}:                         "[shop/cart-1 shop/idle-1 shop/web-1] [n1 n2 n3]", // any pod may be the first caller
		{Workload: "shop/Deployment/idle"}:                     "[shop/cart-1 shop/idle-1 shop/web-1] [n1 n2 n3]",
	} {
		f := follower{src: agentclient.ForNode(startFakeAgent(t, answers).socket), errs: io.Discard, target: target, warned: map[string]bool{}}
		if err := f.chooseTaps(t.Context()); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(f.query.Tap, " ", f.nodes); got != want {
			t.Errorf("%+v: %s, want %s", target, got, want)
		}
	}
}

func TestTapWithoutWatchExitsAndTapsNoSidecar(t *testing.T) {
	a := startFakeAgent(t, tapAnswers())
	args := []string{"tap", "cart", "--watch=false", "--since=1m"}
	if out, errs, err := a.run(t, args...); err != nil || out != "" || !strings.Contains(errs, "no matching calls") {
		t.Errorf("without calls: %v\n%s%s", err, out, errs)
	}
	a.set("/calls/recent", []callstats.Call{{ID: 1}, {ID: 2}})
	if out, _, err := a.run(t, args...); err != nil || strings.Count(out, "\n") != 2 {
		t.Errorf("with two calls: %v\n%s", err, out)
	}
	if _, _, err := a.run(t, args[:3]...); err == nil || !strings.Contains(err.Error(), "requires --since") {
		t.Errorf("without --since: %v", err)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if want := "since=1m0s&workload=shop%2FDeployment%2Fcart"; len(a.queries) != 2 || a.queries[0] != want {
		t.Errorf("got the queries %q, want %s twice", a.queries, want)
	}
}
