package inspect

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/adminapi"
)

const (
	// waitInterval is the time between two requests to the agent of this node.
	waitInterval = 100 * time.Millisecond
	// clusterWaitInterval is the same for all agents of a cluster.
	clusterWaitInterval = time.Second
)

func init() { register(newWait) }

func newWait(env *cli.Env) *cobra.Command {
	f := agentclient.Flags{Env: env}
	var service string
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "wait NAME",
		Short: "Wait until a service is served and every client that asked for it has it",
		Long: `Wait until a gRPC service has an endpoint and every connected client that asked for it
has acknowledged it: those of this node, or of the whole cluster. NAME is pkg.Service, or
NAMESPACE/pkg.Service, which looks at the clients of that namespace alone.

The exit code is 1, with one line that says why, as soon as a client that asked for the
service rejects a resource or the source is stale, and after the timeout.`,
		Example: `  fingerpost wait shop.v1.Cart --timeout 2m`,
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				if service != "" && service != args[0] {
					return cli.UsageError("say one service: %q or --service %q", args[0], service)
				}
				service = args[0]
			}
			if ns, name, ok := strings.Cut(service, "/"); service == "" || ok && (ns == "" || name == "" || strings.Contains(name, "/")) {
				return cli.UsageError("--service %q: say pkg.Service or NAMESPACE/pkg.Service", service)
			}
			if timeout <= 0 {
				return cli.UsageError("--timeout %s: it must be longer than 0", timeout)
			}
			src, err := f.Open(cmd)
			if err != nil {
				return err
			}
			defer src.Close()
			return waitFor(cmd.Context(), src, src.Qualify(service), timeout)
		},
		ValidArgsFunction: completeServices(&f, "", ""),
	}
	f.AddNamespace(cmd)
	cmd.Flags().StringVar(&service, "service", "", "`NAME` of the gRPC service, in place of the argument")
	cmd.Flags().DurationVar(&timeout, "timeout", time.Minute, "give up after this long")
	return cmd
}

func waitFor(ctx context.Context, src *agentclient.Source, service string, timeout time.Duration) error {
	over := time.NewTimer(timeout)
	defer over.Stop()
	interval := waitInterval
	if src.IsCluster() {
		interval = clusterWaitInterval
	}
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		w, err := adminapi.Get[agent.Waited](ctx, src, adminapi.Wait, url.Values{"service": {service}})
		if err != nil {
			return err
		}
		switch {
		case w.Done:
			return nil
		case w.Failed:
			return fmt.Errorf("wait: %s", w.Reason)
		}
		select {
		case <-tick.C:
		case <-over.C:
			return fmt.Errorf("wait: not within %s: %s", timeout, w.Reason)
		case <-ctx.Done():
			return errors.New("wait: interrupted: " + w.Reason)
		}
	}
}
