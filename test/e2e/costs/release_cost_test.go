//go:build integration

package costs_test

import (
	"context"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"os/exec"
	"testing"
	"time"

	"github.com/prometheus/procfs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/mtlsfixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

var (
	costSidecars = flag.Int("cost-sidecars", 1, "callers per agent in the comparisons with a release")
	costStreams  = flag.Bool("cost-streams", false, "TestReleaseCost measures streams instead of unary calls")
	costIdle     = flag.Bool("cost-idle", false, "TestReleaseCost measures sidecars without calls")
	costStrict   = flag.Bool("cost-strict", false, "TestReleaseCost measures strict mTLS, and includes the servers' sidecars")
)

// failHeader makes the server of [startSide] fail a call.
const failHeader = "fail"

// TestReleaseCost compares redirected calls with the latest release. Each side has its own node, agent and bootstrap.
// A process's memory layout biases its results, so each side has several sidecars, which are measured in pairs. FIGURE's
// change/ is the mean of the pairs' median changes in percent, and error/ is its standard error. Without flags, the test
// only checks that both sides work.
func TestReleaseCost(t *testing.T) {
	sides := [2][]*way{
		startSide(t, "release", harness.Release(t, tools.LatestRelease)),
		startSide(t, "current", testbed.Program),
	}
	measures := map[string]func(*way, *testing.T) float64{"cpu": (*way).cpuPerCall, "failing-cpu": (*way).cpuPerFailure}
	if *costStrict {
		delete(measures, "failing-cpu")
	}
	if *costIdle {
		measures = map[string]func(*way, *testing.T) float64{"cpu": (*way).idleCPU, "memory": (*way).memory}
	}
	if *costStreams {
		measures = map[string]func(*way, *testing.T) float64{"download": (*way).download, "upload": (*way).upload}
	}
	samples := figures{}
	for figure, measure := range measures {
		comparePairs(samples, func(side, pair int) map[string]float64 {
			return map[string]float64{figure: measure(sides[side][pair], t)}
		})
	}
	writeFigures(t, samples)
}

// cpuPerFailure is [way.cpuPerCall] while all calls fail.
func (w *way) cpuPerFailure(t *testing.T) float64 {
	ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(t.Context(), failHeader, "true"), testbed.Timeout)
	defer cancel()
	return w.cpuPer(t, func() {
		if _, err := demo.Say(ctx, w.conn, w.service); status.Code(err) != codes.Internal {
			t.Errorf("%s: got %v, want INTERNAL", w.name, err)
		}
	})
}

func failOnRequest(ctx context.Context, request any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if len(metadata.ValueFromIncomingContext(ctx, failHeader)) > 0 {
		return nil, status.Error(codes.Internal, "as requested")
	}
	return next(ctx, request)
}

// idleCPU returns the CPU use of the Envoys without calls, in millicores.
func (w *way) idleCPU(t *testing.T) float64 {
	before, began := envoyCPU(t, w.envoys...), time.Now()
	time.Sleep(*idleTime)
	return 1000 * (envoyCPU(t, w.envoys...) - before).Seconds() / time.Since(began).Seconds()
}

// memory returns the private memory of the caller's Envoy, in MiB. Its binary is shared by all sidecars of a node.
func (w *way) memory(t *testing.T) float64 {
	process, err := procfs.NewProc(w.envoys[0].Pid())
	must(t, err)
	status, err := process.NewStatus()
	must(t, err)
	return float64(status.RssAnon+status.RssShmem) / (1 << 20)
}

// comparePairs measures both sides of each pair in random order, and adds the figures. Side 0 is the release.
func comparePairs(samples figures, measure func(side, pair int) map[string]float64) {
	changes := map[string][][]float64{} // by figure and pair
	for round := range 1 + *costRounds {
		for pair := range *costSidecars {
			var got [2]map[string]float64
			for _, side := range rand.Perm(2) {
				got[side] = measure(side, pair)
			}
			for figure, baseline := range got[0] {
				if round == 0 { // the first round warms up
					changes[figure] = append(changes[figure], nil)
					continue
				}
				samples.add("release", figure, baseline)
				changes[figure][pair] = append(changes[figure][pair], 100*(got[1][figure]/baseline-1))
			}
		}
	}
	for figure, byPair := range changes {
		mean, standardError := meanOfMedians(byPair)
		samples.add("change", figure, mean)
		samples.add("error", figure, standardError)
	}
}

func meanOfMedians(groups [][]float64) (mean, standardError float64) {
	n, squares := float64(len(groups)), 0.0
	for _, g := range groups {
		mean += quantile(g, 0.5) / n
	}
	for _, g := range groups {
		deviation := quantile(g, 0.5) - mean
		squares += deviation * deviation
	}
	return mean, math.Sqrt(squares / n / max(n-1, 1))
}

// startSide starts a node on which a binary is the agent and generates the bootstraps. It opens the connections
// immediately, because this process later moves to the cgroup of the next node.
func startSide(t *testing.T, name, program string) (ways []*way) {
	n := testbed.NewTLSNode(t, nil)
	n.AgentProgram = program
	n.RestartAgent()
	mode := mtls.Disabled
	if *costStrict {
		mode = mtls.Strict
	}
	for i := range *costSidecars {
		server := n.NewPod(fmt.Sprint("cart", i, "-1-a"), mode)
		caller := n.NewPod(fmt.Sprint("web-1-", i), mode)
		w := &way{name: name, service: cartService}
		server.Serve(w.service, mtlsfixture.BulkStreams, grpc.UnaryInterceptor(failOnRequest))
		address := n.AddService(fmt.Sprint("cart", i), server)
		if *costStrict {
			w.envoys = []*harness.Envoy{startBootstrappedWithTLS(n, caller), startBootstrappedWithTLS(n, server)}
		} else {
			w.envoys = []*harness.Envoy{startBootstrapped(n, caller)}
		}
		caller.WaitRedirected(address)
		w.conn = caller.Dial(address)
		testbed.WaitAnsweredBy(t, w.conn, w.service, server.Pod.Name)
		ways = append(ways, w)
	}
	return ways
}

// startBootstrapped starts a sidecar whose bootstrap the node's agent binary generates, with additional flags.
func startBootstrapped(n *testbed.TLSNode, p *testbed.TLSPod, flags ...string) *harness.Envoy {
	t := n.T
	args := []string{
		"bootstrap", "--format", "envoy", "--redirect",
		"--node-id", p.ID, "--ads-socket", n.ADSSocket, "--admin-socket-envoy", injection.AdminSocket,
	}
	config, err := exec.CommandContext(t.Context(), n.AgentProgram, append(args, flags...)...).Output()
	must(t, err)
	e := harness.StartEnvoy(t, string(config), harness.EnvoyOptions{Network: p.Network, User: injection.UID, Concurrency: 2})
	e.WaitReady(t, testbed.Timeout)
	return e
}

// TestLeaseCost measures the CPU use of an agent and of its idle redirected sidecars, in millicores. The current agent
// alternates with the latest release. Without flags, the test only checks that both serve the sidecars.
func TestLeaseCost(t *testing.T) {
	programs := [][2]string{{"release", harness.Release(t, tools.LatestRelease)}, {"current", testbed.Program}}
	n := testbed.NewTLSNode(t, nil)
	var envoys []*harness.Envoy
	for i := range *costSidecars {
		p := n.NewPod(fmt.Sprint("web-1-", i), mtls.Disabled)
		p.Envoy.Concurrency = 2
		envoys = append(envoys, p.StartSidecar().Sidecar.Envoy)
	}
	samples := figures{}
	for range *costRounds {
		for _, program := range programs {
			n.AgentProgram = program[1]
			n.RestartAgent()
			rig.Eventually(t, testbed.Timeout, func() error {
				connected, redirected := n.Agent.Status().Proxies, n.Agent.Metric("fingerpost_redirect_pods")
				if connected != len(envoys) || redirected != fmt.Sprint(len(envoys)) {
					return fmt.Errorf("%d sidecars are connected, and %s redirected", connected, redirected)
				}
				return nil
			})
			time.Sleep(*idleTime * 2 / 3) // let startup work finish
			pid := n.Agent.Process.Process.Pid
			sidecars, agent, began := envoyCPU(t, envoys...), rig.CPUTime(t, pid), time.Now()
			time.Sleep(*idleTime)
			millicores := func(used time.Duration) float64 { return 1000 * used.Seconds() / time.Since(began).Seconds() }
			samples.add(program[0], "agent", millicores(rig.CPUTime(t, pid)-agent))
			samples.add(program[0], "sidecar", millicores(envoyCPU(t, envoys...)-sidecars)/float64(len(envoys)))
		}
	}
	writeFigures(t, samples)
}
