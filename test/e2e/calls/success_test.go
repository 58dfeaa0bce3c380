//go:build integration

package calls_test

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/grpcworker"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// order is a call for a worker.
type order struct {
	path, header string
	timeout      time.Duration
	// isOwnChoice is set if the client cancels the call because it no longer needs it. It is then neither a success nor a failure.
	isOwnChoice bool
}

const (
	cartSay, cartWatch     = "/shop.v1.Cart/Say", "/shop.v1.Cart/Watch"
	reportSay, reportWatch = "/shop.v1.Report/Say", "/shop.v1.Report/Watch" // always slow, and always quiet
)

var (
	succeeds    = order{path: cartSay, timeout: testbed.Timeout}
	fails       = order{path: cartSay, header: grpcworker.Fail, timeout: testbed.Timeout}
	timesOut    = order{path: cartSay, header: grpcworker.Hang, timeout: shortTimeout}
	hedgeWins   = order{path: cartSay, header: grpcworker.HangFirst, timeout: testbed.Timeout}
	hedgeLoses  = order{path: cartSay, header: grpcworker.HangHedge, timeout: testbed.Timeout}
	watches     = order{path: cartWatch, timeout: shortTimeout}
	watchHangs  = order{path: cartWatch, header: grpcworker.Hang, timeout: shortTimeout}
	isSlow      = order{path: reportSay, header: grpcworker.Slow, timeout: testbed.Timeout}
	endsEarly   = order{path: reportSay, header: grpcworker.Slow, timeout: grpcworker.SlowTime / 4, isOwnChoice: true}
	watchesIdly = order{path: reportWatch, header: grpcworker.Hang, timeout: shortTimeout, isOwnChoice: true}
)

// The states of a destination.
const (
	healthy = "healthy"
	flaky   = "flaky"
	hung    = "hung" // from its first call
)

// destination is a workload that one library calls, with one way to limit its calls.
type destination struct {
	name, target, limit, state string
	hasReflection              bool
	worker                     *grpcworker.Worker
	// The client's own count.
	succeeded, failed uint64
}

// choices returns the calls that a destination can get.
func (d *destination) choices() []order {
	if d.state == hung {
		return []order{timesOut, timesOut, watchHangs}
	}
	all := []order{succeeds, succeeds, watches, isSlow, endsEarly}
	if d.limit == "hedge" {
		all = append(all, hedgeWins, hedgeWins, hedgeLoses)
	}
	if d.hasReflection { // otherwise, a watch without even headers looks exactly like a call that hangs
		all = append(all, watchesIdly)
	}
	if d.state == flaky {
		all = append(all, fails, timesOut, timesOut, watchHangs)
	}
	return all
}

// start starts a call. The function that it returns waits for the call, and counts it.
func (d *destination) start(t *testing.T, o order) (finish func()) {
	limit := d.limit
	// A sidecar counts each attempt that the server responds to. Only a hanging attempt rules out two responses on a busy machine.
	hasHangingAttempt := strings.HasPrefix(o.header, grpcworker.Hang)
	if o.isOwnChoice || limit == "hedge" && !hasHangingAttempt {
		limit = "cancel"
	}
	responses := d.worker.Send("limited", d.target, o.path, limit, fmt.Sprint(o.timeout.Milliseconds()), cmp.Or(o.header, "do=respond"))
	return func() {
		r, ok := d.worker.Next(responses)
		switch {
		case !ok:
			t.Fatalf("%s has exited: %v", d.worker.Name, d.worker.Err)
		case o.isOwnChoice && r.Code == codes.Canceled:
		case r.Text != "0":
			d.succeeded++
		default:
			d.failed++
		}
	}
}

// addDestination starts a destination's server, and adds its pod and its Service.
func addDestination(n *testbed.RedirectNode, d *destination, number int) {
	addr, clusterIP := fmt.Sprint("10.77.5.", number), fmt.Sprint("10.96.0.", number)
	n.Network.Claim(n.T, addr)
	if err := n.Network.Do(func() error {
		server, err := demo.StartSample(d.name, addr+":50051", []string{"shop.v1.Cart", "shop.v1.Report"}, grpcworker.Obeying()...)
		if err == nil {
			n.T.Cleanup(server.Stop)
		}
		return err
	}); err != nil {
		n.T.Fatal(err)
	}
	pod := testbed.NewPod(d.name+"-1-a", addr, 50051)
	if !d.hasReflection {
		pod.Annotations = map[string]string{"fingerpost.dev/services": "50051=shop.v1.Cart,shop.v1.Report"}
	}
	n.AddService(d.name, []string{clusterIP}, n.Add(pod))
	d.target = "ipv4:///" + clusterIP + ":80"
}

// compareWithTop returns the differences between the clients' counts and the output of top.
func compareWithTop(a *testbed.Agent, destinations []*destination) error {
	type row struct {
		Name        string
		SuccessRate *float64 `json:"success_rate"`
		Outcomes    []callstats.Outcome
	}
	var rows []row
	if err := json.Unmarshal([]byte(a.Run("top", "-o", "json")), &rows); err != nil {
		return err
	}
	byName := map[string]row{}
	for _, r := range rows {
		byName[r.Name] = r
	}
	var differences []error
	for _, d := range destinations {
		r, got := byName["Deployment/"+d.name], math.NaN()
		if r.SuccessRate != nil {
			got = *r.SuccessRate
		}
		var succeeded uint64
		for _, o := range r.Outcomes {
			if o.Verdict() == callstats.VerdictSuccess {
				succeeded += o.Minute
			}
		}
		isEqual := math.Abs(got-float64(d.succeeded)/float64(d.succeeded+d.failed)) < 1e-9
		if !isEqual || succeeded != d.succeeded {
			differences = append(differences, fmt.Errorf("%s (reflection: %t): %d calls succeeded and %d failed, but top has %.3f: %+v",
				d.name, d.hasReflection, d.succeeded, d.failed, got, r.Outcomes))
		}
	}
	return errors.Join(differences...)
}

// Real clients make generated calls, which they limit in each way that their library offers.
func TestSuccessRateMatchesTheClientsOwnCount(t *testing.T) {
	const callsPerDestination = 16
	r := rand.New(rand.NewPCG(*seed, 1))
	t.Log("seed", *seed)
	n := testbed.NewRedirectNode(t)
	s := &shop{RedirectNode: n, state: t.TempDir()}
	n.EditBootstrap = func(b map[string]any) { b["stats_flush_interval"] = "1s" }
	web := s.addCaller("web-1-a", "10.77.6.1")
	var destinations []*destination
	for _, library := range []struct {
		name    string
		command func(*testing.T) []string
		limits  []string
	}{
		{"go", grpcworker.Go, []string{"deadline", "config", "cancel"}},
		{"python", grpcworker.Python("grpcio"), []string{"deadline", "config", "cancel"}},
		{"node", grpcworker.Node("grpc-js-xds"), []string{"deadline", "config", "cancel", "hedge"}},
	} {
		worker := grpcworker.Start(t, library.name, library.command(t), web.Network)
		for _, limit := range library.limits {
			for _, state := range []string{healthy, flaky, hung} {
				d := &destination{
					name:          library.name + limit + state,
					limit:         limit,
					state:         state,
					hasReflection: r.IntN(2) == 0,
					worker:        worker,
				}
				destinations = append(destinations, d)
				addDestination(n, d, len(destinations))
			}
		}
	}
	a := s.startAgent()
	web.startSidecar()

	run := func(ordersOf func(*destination) []order) {
		var pending []func()
		for _, d := range destinations {
			for _, o := range ordersOf(d) {
				pending = append(pending, d.start(t, o))
			}
		}
		for _, finish := range pending {
			finish()
		}
	}
	check := func() {
		t.Helper()
		rig.Eventually(t, testbed.Timeout/2, func() error { return compareWithTop(a, destinations) })
	}
	unlessHung := func(orders ...order) func(*destination) []order {
		return func(d *destination) []order {
			if d.state == hung {
				return nil
			}
			return orders
		}
	}

	t.Log("the working servers show how long their methods take")
	run(unlessHung(succeeds, isSlow))
	run(unlessHung(watches, watches, watches, watches, watches))
	run(unlessHung(isSlow))

	t.Log("generated calls")
	run(func(d *destination) (orders []order) {
		for range callsPerDestination {
			orders = append(orders, pick(r, d.choices()...))
		}
		return orders
	})
	check()

	t.Log("a wrong figure could have passed through the right one")
	run(func(*destination) []order { return []order{timesOut} })
	check()
}
