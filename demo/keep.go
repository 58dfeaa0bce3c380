package demo

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"google.golang.org/grpc"
)

// keptIntervals has the intervals between calls while --keep is in effect. The slow cart pod gets few of its service's
// calls, and the agent needs several to confirm the demotion that top and ui show.
var keptIntervals = map[string]time.Duration{
	cartService:     10 * time.Millisecond,
	stockService:    time.Second,
	paymentsService: time.Second,
}

// keep prints commands to try, and makes calls until ctx is canceled.
func (d *demo) keep(ctx context.Context, sidecar *grpc.ClientConn) error {
	commands := []string{"status", "explain workload " + Namespace + "/cart"}
	if sidecar != nil {
		if err := d.breakPayments(ctx, sidecar); err != nil {
			return err
		}
		var callers sync.WaitGroup
		defer callers.Wait()
		for service, interval := range keptIntervals {
			callers.Go(func() { callRepeatedly(ctx, sidecar, service, interval) })
		}
		explain := fmt.Sprintf("explain call --from %s/%s /%s/Say", Namespace, caller, paymentsService)
		commands = append(commands, "top", "top --by pod", "tap --failed", explain, "ui")
	}
	d.printStep("The demo keeps running until you press Ctrl-C. Try these commands in another terminal:")
	for _, command := range commands {
		d.printDetail("%s %s --admin-socket %s", os.Args[0], command, d.config.AdminSocket)
	}
	d.printDetail(`$EDITOR %s  # for example, set a cart pod's Ready condition to "False"`, d.cluster.file)
	if sidecar != nil {
		d.printDetail("Calls to %s fail on purpose, so that you can diagnose them.", paymentsService)
		d.printDetail("The figures of top cover the last minute, including the steps above.")
		d.printDetail("Your own gRPC client can call the sidecar at 127.0.0.1:%d.", d.config.EgressPort)
	}
	<-ctx.Done()
	return nil
}

// callRepeatedly calls a service until ctx is canceled.
func callRepeatedly(ctx context.Context, conn *grpc.ClientConn, service string, interval time.Duration) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		_, _ = Say(ctx, conn, service)
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// breakPayments leaves the pay workload with a ready pod whose server has stopped.
func (d *demo) breakPayments(ctx context.Context, sidecar *grpc.ClientConn) error {
	if len(d.cluster.podsOf("pay")) == 0 {
		if _, err := d.deployPayments(ctx); err != nil {
			return err
		}
	}
	pods := d.cluster.podsOf("pay")
	// The agent must discover the service before the server stops.
	_, err := d.awaitPods(ctx, sidecar, paymentsService, podNames(pods), 1)
	pods[0].GracefulStop()
	return err
}
