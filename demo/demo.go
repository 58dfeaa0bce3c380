package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/xds"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
)

const (
	cartService     = "shop.v1.Cart"
	stockService    = "shop.v1.Stock"
	paymentsService = "shop.v1.Payments"

	// callsPerRound is the number of calls that show which pods receive traffic.
	callsPerRound = 12
	// stepTimeout is the timeout of one step.
	stepTimeout = 10 * time.Second
)

// Options configures the demo.
type Options struct {
	// Envoy is the path of an Envoy binary. If it is empty, the demo skips the part with a sidecar.
	Envoy string
	// Full adds the steps after load balancing: pod deletion, discovery, proxyless gRPC and diagnosing a failure.
	Full bool
	// Keep keeps the demo running after the last step, until the context is canceled.
	Keep bool
	// Out receives the output.
	Out io.Writer
	// Command runs a fingerpost command and returns its output.
	Command func(ctx context.Context, args ...string) (string, error)
	// Version is the version that the agent reports.
	Version string
}

// demo is the state of one run.
type demo struct {
	Options
	dir       string
	cluster   cluster
	config    agent.Config
	agentDone chan error
	step      int
}

// Run runs the demo, and returns an error at the first step that fails.
func Run(ctx context.Context, o Options) (err error) {
	dir, err := os.MkdirTemp("", "fingerpost-demo-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	port, err := freePort()
	if err != nil {
		return err
	}
	d := &demo{Options: o, dir: dir, cluster: cluster{file: filepath.Join(dir, "pods", "pods.yaml")}}
	d.config = agent.Defaults()
	d.config.NodeName, d.config.Version = "demo", o.Version
	d.config.Source = "file:" + d.cluster.file
	d.config.ADSSocket = filepath.Join(dir, "run", "ads.sock")
	d.config.AdminSocket = filepath.Join(dir, "admin", "admin.sock")
	d.config.HTTPAddress, d.config.PeerAddress, d.config.StateDir = "", "", ""
	d.config.EgressPort = port
	d.config.NoIdentity = true                        // the clients share the agent's network namespace, so they cannot be authenticated
	d.config.NoObserve, d.config.NoReset = true, true // as root, they would attach to the host's real pods
	defer d.cluster.stop()

	log, err := os.Create(filepath.Join(dir, "agent.log"))
	if err != nil {
		return err
	}
	defer log.Close()
	d.config.LogTo = log
	defer func() {
		if err != nil && !errors.Is(err, context.Canceled) {
			if lines, _ := os.ReadFile(log.Name()); len(lines) > 0 {
				fmt.Fprintf(o.Out, "\nAgent log:\n%s", lines)
			}
		}
	}()
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		if d.agentDone == nil {
			return // the agent was not started
		}
		if end := <-d.agentDone; err == nil && end != nil {
			err = fmt.Errorf("agent exited: %w", end)
		}
	}()
	if err := d.start(ctx); err != nil {
		return err
	}
	return d.runSteps(ctx)
}

// start starts the first pods and the agent, and waits until the agent is ready.
func (d *demo) start(ctx context.Context) error {
	fmt.Fprintln(d.Out, "Fingerpost demo: three gRPC pods, a client and a node agent, all on loopback.")
	for _, p := range []struct{ workload, service string }{
		{"cart", cartService}, {"cart", cartService}, {"cart", cartService}, {"stock", stockService},
	} {
		if _, err := d.cluster.start(p.workload, p.service); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(filepath.Dir(d.cluster.file), 0o755); err != nil {
		return err
	}
	if err := d.cluster.write(); err != nil {
		return err
	}
	d.agentDone = make(chan error, 1)
	go func() { d.agentDone <- agent.Run(ctx, d.config) }()
	return d.retry(ctx, "the agent to become ready", func(ctx context.Context) error {
		select {
		case err := <-d.agentDone:
			d.agentDone <- err
			return fmt.Errorf("agent exited: %w", err)
		default:
		}
		_, err := d.run(ctx, "status --check")
		return err
	})
}

// runSteps runs the steps of the demo in order.
func (d *demo) runSteps(ctx context.Context) error {
	proxyless, err := d.proxyless(cartService)
	if err != nil {
		return err
	}
	defer proxyless.Close()
	sidecar, stop, err := d.startEnvoy()
	if err != nil {
		return err
	}
	defer stop()

	third := d.cluster.podsOf("cart")[2]
	balanced, calls := proxyless, proxylessCalls
	if sidecar != nil {
		balanced, calls = sidecar, comparedCalls
		if err = d.compare(ctx, sidecar, calls, "through an Envoy sidecar"); err == nil {
			err = d.showSlowPod(ctx, sidecar, third)
		}
	} else {
		fmt.Fprintln(d.Out, "Envoy was not found, so the steps that need a sidecar are skipped.\nUse --envoy PATH to include them.")
		err = d.compare(ctx, proxyless, calls, "from a proxyless gRPC client")
	}
	if err != nil {
		return err
	}
	if d.Full {
		if err := d.showDeletion(ctx, third, balanced, calls); err != nil {
			return err
		}
		if err := d.showTour(ctx, sidecar, proxyless); err != nil {
			return err
		}
	}
	if d.Keep {
		return d.keep(ctx, sidecar)
	}
	fmt.Fprintln(d.Out, "\nDone: every step succeeded. To try it on kind, see docs/getting-started.md.")
	if !d.Full {
		d.printDetail("--full (make demo FULL=1)  also show discovery, proxyless gRPC and debugging")
	}
	d.printDetail("--keep (make demo KEEP=1)  keep running, to try top, explain and ui")
	return nil
}

// showTour shows discovery and proxyless gRPC and, with a sidecar, a failure and its repair.
func (d *demo) showTour(ctx context.Context, sidecar, proxyless *grpc.ClientConn) error {
	if err := d.showDiscovery(ctx, sidecar); err != nil {
		return err
	}
	d.printStep("A proxyless gRPC client needs no sidecar: it gets the endpoints from the agent over xDS.")
	d.printDetail("%d calls to %s, proxyless:", proxylessCalls, cartService)
	if err := d.printBalanced(ctx, proxyless, proxylessCalls); err != nil {
		return err
	}
	pay, err := d.showNewService(ctx, sidecar)
	if err != nil || sidecar == nil {
		return err
	}
	if err := d.showFailure(ctx, sidecar, pay); err != nil {
		return err
	}
	d.printStep("When pod %s is replaced, calls succeed again.", pay.Name)
	if _, err := d.deployPayments(ctx); err != nil {
		return err
	}
	return d.showCalls(ctx, sidecar, paymentsService, "pay")
}

// deployPayments starts a pod of the pay workload, which replaces any stopped one.
func (d *demo) deployPayments(ctx context.Context) (*pod, error) {
	stopped := d.cluster.podsOf("pay")
	pay, err := d.cluster.start("pay", paymentsService)
	if err != nil {
		return nil, err
	}
	for _, p := range stopped {
		d.cluster.remove(p)
	}
	if err := d.cluster.write(); err != nil {
		return nil, err
	}
	// An earlier call would fail, and remain in top and tap.
	_, err = d.run(ctx, "wait "+paymentsService)
	return pay, err
}

// showDiscovery shows the services that the agent has discovered, and calls the second one through the sidecar.
func (d *demo) showDiscovery(ctx context.Context, sidecar *grpc.ClientConn) error {
	d.printStep("Nothing was configured: the agent discovered each workload's services by gRPC reflection.")
	if err := d.printCommands(ctx, "services"); err != nil || sidecar == nil {
		return err
	}
	if err := d.showCalls(ctx, sidecar, stockService, "stock"); err != nil {
		return err
	}
	stream, err := Chat(ctx, sidecar, stockService)
	if err != nil {
		return err
	}
	response, err := stream.Ask("streams work too")
	if err != nil {
		return err
	}
	d.printDetail("a stream to %s: %q", stockService, response)
	_, err = Say(ctx, sidecar, "shop.v1.Nobody")
	if status.Code(err) != codes.Unimplemented {
		return fmt.Errorf("call to an unknown service returned %w, want UNIMPLEMENTED", err)
	}
	d.printDetail("a call to an unknown service: %s: %s", status.Code(err), status.Convert(err).Message())
	return nil
}

// showDeletion deletes a pod, and shows that the client stops calling it.
func (d *demo) showDeletion(ctx context.Context, deleted *pod, conn *grpc.ClientConn, calls int) error {
	d.printStep("When pod %s is deleted, its calls move to the other pods.", deleted.Name)
	d.cluster.remove(deleted)
	defer deleted.GracefulStop()
	if err := d.cluster.write(); err != nil {
		return err
	}
	return d.printBalanced(ctx, conn, calls)
}

// showNewService starts a workload with a new service, calls it, and returns its pod.
func (d *demo) showNewService(ctx context.Context, sidecar *grpc.ClientConn) (*pod, error) {
	d.printStep("A new workload can be called as soon as its pod is ready.")
	pay, err := d.deployPayments(ctx)
	if err != nil {
		return nil, err
	}
	proxyless, err := d.proxyless(paymentsService)
	if err != nil {
		return nil, err
	}
	defer proxyless.Close()
	for _, conn := range []*grpc.ClientConn{proxyless, sidecar} {
		if err := d.showCalls(ctx, conn, paymentsService, "pay"); err != nil {
			return nil, err
		}
	}
	return pay, nil
}

// proxyless connects to a service as a proxyless gRPC client.
func (d *demo) proxyless(service string) (*grpc.ClientConn, error) {
	conf, err := bootstrap.GRPC(bootstrap.Options{ADSSocket: d.config.ADSSocket, NodeID: Namespace + "/" + proxylessCaller})
	if err != nil {
		return nil, err
	}
	// gRPC reads the bootstrap from the environment only when the process starts. Despite its name, this
	// function is the only way to set it later.
	resolver, err := xds.NewXDSResolverWithConfigForTesting(conf)
	if err != nil {
		return nil, err
	}
	return grpc.NewClient("xds:///"+service, grpc.WithResolvers(resolver), grpc.WithTransportCredentials(insecure.NewCredentials()))
}

// showCalls waits until calls on conn reach exactly the pods of a workload, and prints the number of calls per pod. It
// does nothing if conn is nil, which is the sidecar's connection when there is no Envoy.
func (d *demo) showCalls(ctx context.Context, conn *grpc.ClientConn, service, workload string) error {
	if conn == nil {
		return nil
	}
	counts, err := d.awaitPods(ctx, conn, service, podNames(d.cluster.podsOf(workload)), callsPerRound)
	if err != nil {
		return err
	}
	client := "through the sidecar"
	if strings.HasPrefix(conn.Target(), "xds:") {
		client = "proxyless"
	}
	d.printDetail("%d calls to %s, %s: %s", callsPerRound, service, client, formatCounts(counts))
	return nil
}

// awaitPods makes rounds of calls until exactly the named pods respond, and returns the counts of the last round. The
// names must be sorted.
func (d *demo) awaitPods(ctx context.Context, conn *grpc.ClientConn, service string, names []string,
	calls int,
) (map[string]int, error) {
	var counts map[string]int
	what := "calls to " + service + " to reach " + strings.Join(names, ", ")
	err := d.retryFor(ctx, chartTimeout, what, func(ctx context.Context) (err error) {
		counts, err = countCalls(ctx, conn, service, calls)
		if err == nil && !slices.Equal(slices.Sorted(maps.Keys(counts)), names) {
			err = fmt.Errorf("calls reached %s", formatCounts(counts))
		}
		return err
	})
	return counts, err
}

// countCalls makes n calls, and returns the number of responses from each pod.
func countCalls(ctx context.Context, conn *grpc.ClientConn, service string, n int) (map[string]int, error) {
	counts := map[string]int{}
	for range n {
		pod, err := Say(ctx, conn, service)
		if err != nil {
			return nil, err
		}
		counts[pod]++
	}
	return counts, nil
}

func formatCounts(counts map[string]int) string {
	var parts []string
	for _, pod := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprintf("%s (%d)", pod, counts[pod]))
	}
	return strings.Join(parts, ", ")
}

// printCommands runs fingerpost commands and prints their output.
func (d *demo) printCommands(ctx context.Context, commands ...string) error {
	for _, c := range commands {
		out, err := d.run(ctx, c)
		if err != nil {
			return err
		}
		d.printCommand(c, out)
	}
	return nil
}

// run returns the output of a fingerpost command, given as space-separated arguments.
func (d *demo) run(ctx context.Context, command string) (string, error) {
	out, err := d.Command(ctx, append(strings.Fields(command), "--admin-socket", d.config.AdminSocket)...)
	if err != nil {
		return "", fmt.Errorf("fingerpost %s: %w", command, err)
	}
	return out, nil
}

// printCommand prints a command and its output.
func (d *demo) printCommand(command, out string) {
	d.printDetail("$ fingerpost %s", command)
	for line := range strings.Lines(out) {
		d.printDetail("  %s", line)
	}
}

// printMatching prints a command and the lines of its output that match a regular expression.
func (d *demo) printMatching(command, out, pattern string) {
	filter := regexp.MustCompile(pattern)
	var lines strings.Builder
	for line := range strings.Lines(out) {
		if filter.MatchString(line) {
			lines.WriteString(line)
		}
	}
	d.printCommand(fmt.Sprintf("%s | grep -E '%s'", command, pattern), lines.String())
}

// retry calls try until it succeeds. After stepTimeout it returns an error that names what it waited for.
func (d *demo) retry(ctx context.Context, what string, try func(context.Context) error) error {
	return d.retryFor(ctx, stepTimeout, what, try)
}

// retryFor is retry with a custom timeout.
func (d *demo) retryFor(ctx context.Context, timeout time.Duration, what string, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		err := try(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("timed out waiting for %s: %s", what, status.Convert(err).Message())
		case <-tick.C:
		}
	}
}

func (d *demo) printStep(format string, args ...any) {
	d.step++
	fmt.Fprintf(d.Out, "\n%d. %s\n", d.step, fmt.Sprintf(format, args...))
}

func (d *demo) printDetail(format string, args ...any) {
	fmt.Fprintf(d.Out, "   %s\n", strings.TrimRight(fmt.Sprintf(format, args...), " \n"))
}

func freePort() (int, error) {
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return 0, err
	}
	defer lis.Close()
	return lis.Addr().(*net.TCPAddr).Port, nil
}
