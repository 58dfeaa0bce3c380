package main

import (
	"bytes"
	"context"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/demo"
)

func newDemo() *cobra.Command {
	var envoy string
	var full, keep bool
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Show per-request load balancing on loopback, without a cluster",
		Long: `Show per-request load balancing on loopback, without a cluster.

The demo starts sample gRPC servers, an agent, a proxyless gRPC client and, if
Envoy is installed, a sidecar. It compares calls with and without Fingerpost,
then slows down a pod. It cleans up when it exits.`,
		Example: `  # Run the demo
  fingerpost demo

  # Run the full tour
  fingerpost demo --full

  # Keep it running, to try top, explain and ui
  fingerpost demo --keep`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			path, err := demo.FindEnvoy(envoy)
			if err != nil {
				return cli.UsageError("invalid --envoy or ENVOY: %w", err)
			}
			return demo.Run(cmd.Context(), demo.Options{
				Envoy: path, Full: full, Keep: keep, Out: cmd.OutOrStdout(), Command: runCommand, Version: buildVersion(),
			})
		},
	}
	cmd.Flags().StringVar(&envoy, "envoy", "", "`path` of an Envoy binary (default: $ENVOY, or envoy in $PATH)")
	cmd.Flags().BoolVar(&full, "full", false, "also show service discovery, proxyless gRPC and how to diagnose a failure")
	cmd.Flags().BoolVar(&keep, "keep", false, "keep running until Ctrl-C")
	return cmd
}

// runCommand runs a command in this process and returns its output.
func runCommand(ctx context.Context, args ...string) (string, error) {
	var out bytes.Buffer
	root := newRoot("fingerpost")
	root.SetOut(&out)
	root.SetErr(&out)
	root.SetArgs(args)
	err := root.ExecuteContext(ctx)
	return out.String(), err
}
