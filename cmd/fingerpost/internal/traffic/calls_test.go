package traffic

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient/agenttest"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// fakeAgent serves one node's admin API on a Unix socket.
type fakeAgent struct {
	socket string

	// mu protects the other fields.
	mu      sync.Mutex
	answers map[string]any // by path
	queries []string       // for /calls/recent
}

func startFakeAgent(t *testing.T, answers map[string]any) *fakeAgent {
	t.Helper()
	a := &fakeAgent{answers: answers}
	a.socket = agenttest.Serve(t, a)
	return a
}

func (a *fakeAgent) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if r.URL.Path == "/calls/recent" {
		a.queries = append(a.queries, r.URL.RawQuery)
	}
	answer, ok := a.answers[r.URL.RequestURI()]
	if !ok {
		answer, ok = a.answers[r.URL.Path]
	}
	if !ok {
		http.NotFound(w, r)
		return
	}
	_ = json.NewEncoder(w).Encode(answer)
}

func (a *fakeAgent) set(path string, answer any) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.answers[path] = answer
}

// run runs a command to completion.
func (a *fakeAgent) run(t *testing.T, args ...string) (stdout, stderr string, err error) {
	t.Helper()
	var out, errs bytes.Buffer
	err = a.command(t.Context(), args, func(cmd *cobra.Command) { cmd.SetOut(&out); cmd.SetErr(&errs) }).Execute()
	return out.String(), errs.String(), err
}

func (a *fakeAgent) command(ctx context.Context, args []string, with func(*cobra.Command)) *cobra.Command {
	root := &cobra.Command{Use: "fingerpost", SilenceErrors: true, SilenceUsage: true}
	root.AddCommand(Commands(&cli.Env{})...)
	i := slices.IndexFunc(args, func(arg string) bool { return !strings.HasPrefix(arg, "__") }) + 1 // behind the command
	root.SetArgs(slices.Insert(slices.Clone(args), i, "--admin-socket", a.socket))
	root.SetContext(ctx)
	with(root)
	return root
}

var (
	web     = callstats.Party{Namespace: "shop", Workload: "Deployment/web"}
	cart    = callstats.Party{Namespace: "shop", Workload: "Deployment/cart", Revision: "cart-1"}
	cartNew = callstats.Party{Namespace: "shop", Workload: "Deployment/cart", Revision: "cart-2"}
	pay     = callstats.Party{Namespace: "bank", Workload: "StatefulSet/pay", Revision: "pay"}
)

// sampleReports returns reports from two nodes.
func sampleReports() []callstats.Report {
	ok := func(minute uint64) callstats.Outcome {
		return callstats.Outcome{Status: "OK", Total: 2 * minute, Minute: minute}
	}
	latency := func(bucket int, n uint64) callstats.Latency {
		l := callstats.Latency{Buckets: make([]uint64, len(callstats.Bounds)+1)}
		l.Buckets[bucket] = n
		return l
	}
	refused := callstats.Outcome{Status: "UNAVAILABLE", ReasonCode: "future", Reason: "connection refused", Total: 12, Minute: 12}
	return []callstats.Report{
		{
			Rows: []callstats.Row{
				{Caller: web, Callee: cart, Service: "shop/cart", Method: "shop.v1.Cart/Get", Outcomes: []callstats.Outcome{ok(588)}, Latency: latency(3, 588)},
				{Caller: web, Callee: cartNew, Service: "shop/cart", Method: "shop.v1.Cart/Get", Outcomes: []callstats.Outcome{refused}},
			},
			Silent: []callstats.Silent{{Client: "shop/old-1", Reason: "its bootstrap is too old; restart the pod"}, {Client: "bank/direct-1", Reason: "it is a gRPC program"}},
		},
		{
			Rows: []callstats.Row{
				{Caller: web, Callee: cart, Service: "shop/cart", Method: "shop.v1.Cart/Put", Outcomes: []callstats.Outcome{ok(60)}, Latency: latency(5, 60)},
				{Caller: web, Callee: pay, Service: "bank/pay", Method: "bank.v1.Pay/Charge", Outcomes: []callstats.Outcome{ok(6), {Status: "CANCELLED", Total: 6, Minute: 6}}, Latency: latency(9, 12)},
				{Caller: web, Service: "shop/gone", Method: "shop.v1.Gone/Get", Outcomes: []callstats.Outcome{{Status: "UNAVAILABLE", Total: 3}}},
			},
			Silent: []callstats.Silent{{Client: "shop/old-2", Reason: "its bootstrap is too old; restart the pod"}},
			Gaps:   []callstats.Gap{{From: time.Now().Add(-40 * time.Second), To: time.Now().Add(-30 * time.Second)}},
		},
	}
}

// words collapses the whitespace within each line.
func words(text string) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	for i := range lines {
		lines[i] = strings.Join(strings.Fields(lines[i]), " ")
	}
	return strings.Join(lines, "\n")
}

func checkWords(t *testing.T, what, got, want string) {
	t.Helper()
	if got, want := words(got), words(want); got != want {
		t.Errorf("%s:\n%s\nwant\n%s", what, got, want)
	}
}

func TestTopShowsTheWorstFirst(t *testing.T) {
	a := startFakeAgent(t, map[string]any{"/calls": sampleReports()})
	const notes = `
		warning[calls-failing]: 12 of 660 calls from shop/Deployment/web to shop/Deployment/cart failed in the last minute, with UNAVAILABLE (connection refused); run fingerpost tap --failed -A, and then fingerpost explain call for one of the calls
		warning[revision-failing]: shop/Deployment/cart: revision cart-2 failed 100% of its calls in the last minute; other revisions failed 0% of comparable calls; check the logs of the failing revision, or roll it back
		shop/old-1 and 1 other do not report calls: its bootstrap is too old; restart the pod
		bank/direct-1 does not report calls: it is a gRPC program
		latencies for the last minute are incomplete because the agent was down on 1 node; call counts are complete`
	for _, test := range []struct{ args, want string }{
		{"top", `NAMESPACE WORKLOAD CALLS/S SUCCESS P50 P95 P99 NOT OK
			shop Deployment/cart 11.0 98.18% 3.65ms 16.9ms 23.4ms 12 UNAVAILABLE (connection refused)
			bank StatefulSet/pay 0.20 100% 375ms 487ms 497ms 6 CANCELLED
			` + notes},
		{"top --by revision --sort name", `NAMESPACE REVISION CALLS/S SUCCESS P50 P95 P99 NOT OK
			bank pay 0.20 100% 375ms 487ms 497ms 6 CANCELLED
			shop cart-1 10.8 100% 3.65ms 16.9ms 23.4ms
			shop cart-2 0.20 0% - - - 12 UNAVAILABLE (connection refused)
			` + notes},
		{"top -n bank --by method put", `METHOD CALLS/S SUCCESS P50 P95 P99`},
		{"top -n bank --by service", `SERVICE CALLS/S SUCCESS P50 P95 P99 NOT OK
			bank.v1.Pay 0.20 100% 375ms 487ms 497ms 6 CANCELLED

			bank/direct-1 does not report calls: it is a gRPC program
			latencies for the last minute are incomplete because the agent was down on 1 node; call counts are complete`},
	} {
		out, errs, err := a.run(t, strings.Fields(test.args)...)
		if strings.HasSuffix(test.args, "put") {
			if err == nil || err.Error() != "no calls reported for put in namespace bank; did you mean shop/put?" {
				t.Errorf("%s: %v", test.args, err)
			}
			continue
		}
		if err != nil || errs != "" {
			t.Errorf("%s: %v %s", test.args, err, errs)
		}
		checkWords(t, test.args, out, test.want)
	}
	out, _, err := a.run(t, "top", "cart", "-o", "json")
	var rows []map[string]any
	if err != nil || json.Unmarshal([]byte(out), &rows) != nil || len(rows) != 1 || rows[0]["name"] != "Deployment/cart" || rows[0]["calls_per_second"] != 11. {
		t.Errorf("%v: %s", err, out)
	}
}

func TestCallsSaysWhoCallsWhat(t *testing.T) {
	a := startFakeAgent(t, map[string]any{"/calls": sampleReports()})
	for _, test := range []struct{ args, want string }{
		{"calls -n shop", `CALLER CALLEE METHOD CALLS/S SUCCESS NOT OK
			Deployment/web bank/StatefulSet/pay bank.v1.Pay/Charge 0.20 100% 6 CANCELLED
			Deployment/web Deployment/cart shop.v1.Cart/Get 10.0 98% 12 UNAVAILABLE (connection refused)
			Deployment/web Deployment/cart shop.v1.Cart/Put 1.00 100%`},
		{"calls -n bank", `CALLER CALLEE METHOD CALLS/S SUCCESS NOT OK
			shop/Deployment/web StatefulSet/pay bank.v1.Pay/Charge 0.20 100% 6 CANCELLED`},
		{"calls -n shop deploy/cart", `CALLER CALLEE METHOD CALLS/S SUCCESS NOT OK
			Deployment/web Deployment/cart shop.v1.Cart/Get 10.0 98% 12 UNAVAILABLE (connection refused)
			Deployment/web Deployment/cart shop.v1.Cart/Put 1.00 100%`},
		{"calls -n shop put", `CALLER CALLEE METHOD CALLS/S SUCCESS
			Deployment/web Deployment/cart shop.v1.Cart/Put 1.00 100%`},
		{"calls shop.v1.Gone -o wide", `CALLER CALLEE SERVICE METHOD CALLS/S SUCCESS P50 P95 P99 TOTAL FAILED
			shop/Deployment/web shop/Service/gone shop/gone shop.v1.Gone/Get 0 - - - - 3 3`},
	} {
		out, errs, err := a.run(t, strings.Fields(test.args)...)
		if err != nil || errs != "" {
			t.Errorf("%s: %v %s", test.args, err, errs)
		}
		table, _, _ := strings.Cut(out, "\n\n")
		checkWords(t, test.args, table, test.want)
	}
	if _, _, err := a.run(t, "calls", "-n", "shop", "crat"); err == nil || err.Error() != "no calls reported for crat in namespace shop; did you mean cart?" {
		t.Errorf("a misspelt name: %v", err)
	}
	if out, _, err := a.run(t, "__complete", "calls", "shop.v1.C"); err != nil || !strings.HasPrefix(out, "shop.v1.Cart\nshop.v1.Cart/Get\nshop.v1.Cart/Put\n") {
		t.Errorf("calls completes to %v\n%s", err, out)
	}
}

// Method names come from untrusted callers.
func TestGraphHasNamesAsText(t *testing.T) {
	reports := sampleReports()[:1]
	reports[0].Rows[1].Method = "a\"];\n\\N<b>.X/other"
	a := startFakeAgent(t, map[string]any{"/calls": reports})
	out, _, err := a.run(t, "calls", "-o", "dot")
	const want = `digraph calls {
  rankdir=LR;
  node [shape=box];
  "shop/Deployment/web" -> "shop/Deployment/cart" [label="a\"];\\n\\N<b>.X/other 0.20/s 0%\nshop.v1.Cart/Get 9.80/s", color=red, fontcolor=red];
}
`
	if err != nil || out != want {
		t.Errorf("%v\n%s\nwant\n%s", err, out, want)
	}
}

func TestOutcomesAreCountedByStatusAndReason(t *testing.T) {
	outcomes := []callstats.Outcome{
		{Status: "UNAVAILABLE", ReasonCode: callstats.ReasonConnectionFailed, Minute: 3}, {Status: "UNAVAILABLE", Minute: 2},
		{Status: "UNAVAILABLE", ReasonCode: callstats.ReasonNoHealthyEndpoint, Minute: 1}, {Status: "OK", Minute: 50},
		{Status: "CANCELLED", ReasonCode: callstats.ReasonClientCanceled, Minute: 1}, {Status: "NOT_FOUND", Minute: 20}, {Status: "INTERNAL", Total: 5}, {Status: "HTTP 204", Minute: 1},
	}
	const want = "6 UNAVAILABLE (3 connection failed, 1 no healthy endpoint), 1 CANCELLED (canceled by client), 20 NOT_FOUND"
	got, first := describeOutcomes(outcomes)
	if got != want {
		t.Errorf("%s, want %s", got, want)
	}
	if got[:first] != "6 UNAVAILABLE (3 connection failed" {
		t.Errorf("whole is %s", got[:first])
	}
	if got, first := describeOutcomes(outcomes[:1]); got != "3 UNAVAILABLE (connection failed)" || first != len(got) {
		t.Errorf("%s, of which %d are whole", got, first)
	}
}

func TestTimeOfTheNumbersIsTold(t *testing.T) {
	reports := sampleReports()[:1]
	now := time.Date(2026, 12, 1, 10, 0, 0, 0, time.UTC) // the agent's clock
	reports[0].At, reports[0].MinuteSeconds, reports[0].Silent = now, 30, nil
	reports[0].Rows[1].LastFailure = now.Add(-26 * time.Second)
	a := startFakeAgent(t, map[string]any{"/calls": reports})
	out, _, err := a.run(t, "top", "--watch=false", "--by", "service")
	if err != nil {
		t.Fatal(err)
	}
	checkWords(t, "top", out, `NAMESPACE SERVICE CALLS/S SUCCESS P50 P95 P99 LAST FAILURE NOT OK
		shop shop.v1.Cart 20.0 98% 3.5ms 4.85ms 4.97ms 25s ago 12 UNAVAILABLE (connection refused)

		warning[calls-failing]: 12 of 600 calls from shop/Deployment/web to shop/Deployment/cart failed in the last minute, with UNAVAILABLE (connection refused); run fingerpost tap --failed -A, and then fingerpost explain call for one of the calls
		warning[revision-failing]: shop/Deployment/cart: revision cart-2 failed 100% of its calls in the last minute; other revisions failed 0% of comparable calls; check the logs of the failing revision, or roll it back
		CALLS/S and SUCCESS for 1 node cover only the last 30s; rates of newer callers are still rising`)
}

func TestReasonsAreWholeInAPipe(t *testing.T) {
	reports := sampleReports()[:1]
	row := &reports[0].Rows[0]
	row.Method = "shop.v1.ACartWithAVeryLongName/AMethodWithAVeryLongName"
	row.Outcomes = append(row.Outcomes,
		callstats.Outcome{Status: "DEADLINE_EXCEEDED", ReasonCode: callstats.ReasonDeadlineExceeded, Minute: 3}, callstats.Outcome{Status: "UNAVAILABLE", ReasonCode: callstats.ReasonNoReadyEndpoint, ReasonDetail: "shop/cart", Minute: 7})
	a := startFakeAgent(t, map[string]any{"/calls": reports})
	for args, want := range map[string]string{
		"top --watch=false --by method":         "  7 UNAVAILABLE (Service shop/cart has no ready endpoint), 3 DEADLINE_EXCEEDED (deadline exceeded)\n",
		"top --watch=false --by method -o wide": "  7 UNAVAILABLE (Service shop/cart has no ready endpoint), 3 DEADLINE_EXCEEDED (deadline exceeded)\n",
	} {
		if out, _, err := a.run(t, strings.Fields(args)...); err != nil || !strings.Contains(out, want) {
			t.Errorf("%s: %v\n%s", args, err, out)
		}
	}
}

func TestEmptyAnswersSayWhy(t *testing.T) {
	client := []map[string]any{{"id": "shop/web-1"}}
	idle := sampleReports()[1:]
	idle[0].Rows, idle[0].Gaps, idle[0].Silent = idle[0].Rows[2:], nil, nil
	for _, test := range []struct {
		reports any
		clients any
		args    string
		want    string
	}{
		{nil, nil, "top", "no calls reported because no sidecar is connected; label the calling workload fingerpost.dev/inject=envoy, or check its sidecar if it has one"},
		{
			nil, []map[string]any{{"id": "shop/web-1", "calls": map[string]string{"state": "redirected"}}}, "top",
			"no calls reported yet (sidecars report every 5s, and a stream counts when it ends)",
		},
		{nil, client, "calls", "no calls reported yet (sidecars report every 5s); use fingerpost proxies to check whether calls bypass the sidecar"},
		{idle, client, "top", "no calls in the last minute; use fingerpost calls -o wide to show earlier calls"},
		{idle, client, "calls gone", "no calls in the last minute; use fingerpost calls -o wide to show earlier calls"},
		{idle, client, "calls -n bank", "no calls reported in namespace bank; use -A to show all namespaces"},
		{[]callstats.Report{{Silent: []callstats.Silent{{Client: "shop/web-1", Reason: "its bootstrap is old"}}}}, client, "top", "no calls reported; see the notes below"},
	} {
		if test.clients == nil {
			test.clients = []string{}
		}
		a := startFakeAgent(t, map[string]any{"/calls": test.reports, "/proxies": test.clients})
		if _, errs, err := a.run(t, strings.Fields(test.args)...); err != nil || strings.TrimSpace(errs) != test.want {
			t.Errorf("%s: %v, %q, want %q", test.args, err, errs, test.want)
		}
	}
	a := startFakeAgent(t, map[string]any{})
	if _, _, err := a.run(t, "top"); err == nil || err.Error() != "the agent runs an older release that does not support /calls; upgrade the agent" {
		t.Errorf("an earlier agent: %v", err)
	}
}

func TestTopIsRefreshedOnATerminal(t *testing.T) {
	a := startFakeAgent(t, map[string]any{"/calls": sampleReports()})
	screen, terminal := openTerminal(t)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ended := make(chan error, 1)
	go func() {
		ended <- a.command(ctx, []string{"top"}, func(cmd *cobra.Command) { cmd.SetOut(terminal) }).Execute()
		_ = terminal.Close() // unblocks the read
	}()
	var shown strings.Builder
	buffer := make([]byte, 4096)
	for !strings.Contains(shown.String(), "\x1b[J") { // the end of a frame
		n, err := screen.Read(buffer)
		if err != nil {
			t.Fatal(err, <-ended)
		}
		shown.Write(buffer[:n])
	}
	stop()
	if err := <-ended; err != nil {
		t.Errorf("it ends with %v", err)
	}
	if !strings.Contains(shown.String(), "shop       Deployment/cart") {
		t.Errorf("it shows %q", shown.String())
	}
}

// openTerminal returns both ends of a new terminal.
func openTerminal(t *testing.T) (screen, terminal *os.File) {
	t.Helper()
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = screen.Close() })
	fd := int(screen.Fd())
	if err := unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	number, err := unix.IoctlGetUint32(fd, unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	if terminal, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|unix.O_NOCTTY, 0); err != nil {
		t.Fatal(err)
	}
	if err := unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: 20, Col: 100}); err != nil {
		t.Fatal(err)
	}
	return screen, terminal
}

func TestFrameFitsTheTerminal(t *testing.T) {
	table := "title\n\nHEAD\n" + strings.Repeat("a long row of many words\n", 50)
	var out strings.Builder
	if err := drawFrame(&out, &cli.ScreenSize{Width: 12, Height: 10}, table, []string{"first note", "second\x1b[2J"}); err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.NewReplacer("\x1b[H", "", "\x1b[K", "", "\x1b[J", "", "\r", "").Replace(out.String()), "\n")
	want := []string{"title", "", "HEAD", "a long row …", "a long row …", "… and 48 mo…", "", "first note", `second\x1b[…`, ""}
	if !slices.Equal(lines, want) {
		t.Errorf("%q, want %q", lines, want)
	}
}

func TestNoteNamesTheNamespaceThatDemotedAPod(t *testing.T) {
	demoted := func(pod, caller string) callstats.PodSum {
		callee := callstats.Party{Namespace: "shop", Pod: pod}
		return callstats.PodSum{Callee: callee, Demotions: []callstats.PoolDemotion{{Namespace: caller}}}
	}
	got := callstats.DiagnosePods([]callstats.PodSum{demoted("a", "ads"), demoted("b", "shop")})
	if len(got) != 2 || !strings.Contains(got[0].Text(), "from namespace ads") || strings.Contains(got[1].Text(), "namespace") {
		t.Errorf("got %q", got)
	}
}

func TestNoteNamesSidecarsWithoutLatencies(t *testing.T) {
	reports := []callstats.Report{{Untimed: []callstats.Silent{{Client: "ads/a"}, {Client: "shop/web", Reason: "limit"}}}}
	got := DescribeMissing(reports, "shop", time.Now())
	if !slices.Equal(got, []string{"some calls of shop/web have no latency: limit"}) {
		t.Errorf("got %q", got)
	}
}

func TestProxylessCallsAreWholeBesideFailures(t *testing.T) {
	row := topRow{Name: strings.Repeat("long", 15), Proxyless: callstats.ProxylessRate{PerSecond: 146, NotOKPerSecond: 73}}
	row.Outcomes = []callstats.Outcome{{Status: callstats.StatusDeadlineExceeded, Minute: 5}}
	var out strings.Builder
	err := (&top{by: "workload"}).printTable(&out, &agentclient.Source{}, []topRow{row})
	if want := "146/s, 50% not OK  5 DEADLINE_EXCEEDED"; err != nil || !strings.Contains(out.String(), want) {
		t.Errorf("want %q in:\n%s%v", want, &out, err)
	}
}

func TestReasonsAreTruncatedOnlyOnATerminal(t *testing.T) {
	row := topRow{Name: "Deployment/cart"}
	for _, status := range []string{"UNAVAILABLE", "DEADLINE_EXCEEDED", "PERMISSION_DENIED"} {
		o := callstats.Outcome{Status: status, Minute: 100}
		o.SetReason(callstats.Reason{Code: callstats.ReasonOf(callstats.Denied)})
		row.Outcomes = append(row.Outcomes, o)
	}
	for width, want := range map[int]string{
		0:  "PERMISSION_DENIED (denied by policy)\n",
		80: "  100 UNAVAILABLE (denied by policy)…\n", // the first reason stays whole
	} {
		var out strings.Builder
		err := (&top{by: "workload", width: width}).printTable(&out, &agentclient.Source{}, []topRow{row})
		if err != nil || !strings.HasSuffix(out.String(), want) {
			t.Errorf("with the width %d: %v\n%s", width, err, &out)
		}
	}
}

func TestLiveTableKeepsTheWeightOnANarrowTerminal(t *testing.T) {
	rows := []topRow{{
		Namespace:  "shop",
		Name:       "cart-bf5f7f56f-pvbz2",
		figures:    figures{CallsPerSecond: 30, SuccessRate: new(1.0), P50: 0.05, P95: 0.09, P99: 0.0995},
		podFigures: &podFigures{Destination: "shop.v1.Cart", Share: 0.1, weight: "25%", reason: "slow"},
	}}
	for width, want := range map[int]string{
		80:  "NAMESPACE POD SHARE CALLS/S SUCCESS P99 WEIGHT REASON",
		120: "NAMESPACE POD DESTINATION SHARE CALLS/S SUCCESS P50 P95 P99 WEIGHT REASON",
	} {
		var out strings.Builder
		if err := (&top{by: byPod, width: width}).printTable(&out, &agentclient.Source{}, rows); err != nil {
			t.Fatal(err)
		}
		header, _, _ := strings.Cut(out.String(), "\n")
		if len(header) > width || strings.Join(strings.Fields(header), " ") != want {
			t.Errorf("with %d columns, got\n%swant %s", width, &out, want)
		}
	}
}
