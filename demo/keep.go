package demo

import (
	"context"
	"os"
	"time"

	"google.golang.org/grpc"
)

// keptCallInterval is the interval between calls while --keep is in effect.
const keptCallInterval = 250 * time.Millisecond

// keep prints commands to try, and makes calls until ctx is canceled.
func (d *demo) keep(ctx context.Context, sidecar *grpc.ClientConn) error {
	if sidecar != nil {
		if err := d.breakPayments(ctx, sidecar); err != nil {
			return err
		}
	}
	d.printStep("The demo keeps running until you press Ctrl-C. Try these commands in another terminal:")
	d.printDetail("%s status --admin-socket %s", os.Args[0], d.config.AdminSocket)
	d.printDetail("%s diagnostics xds get --type clusters --node-id %s/me --ads-socket %s",
		os.Args[0], Namespace, d.config.ADSSocket)
	d.printDetail("$EDITOR %s  # for example, set a cart pod's Ready condition to False", d.cluster.file)
	if sidecar == nil {
		<-ctx.Done()
		return nil
	}
	for _, command := range []string{"ui", "top", "top --by pod", "tap --failed"} {
		d.printDetail("%s %s --admin-socket %s", os.Args[0], command, d.config.AdminSocket)
	}
	d.printDetail("grpcurl -plaintext 127.0.0.1:%d list", d.config.EgressPort)
	d.printDetail("Calls to %s fail on purpose, so that you can diagnose them.", paymentsService)
	tick := time.NewTicker(keptCallInterval)
	defer tick.Stop()
	for i := 0; ; i++ {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
			_, _ = Say(ctx, sidecar, []string{cartService, cartService, stockService, paymentsService}[i%4])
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
