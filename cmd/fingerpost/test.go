package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/connectivity"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/podexec"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

func newTest() *cobra.Command {
	var env cli.Env
	var output cli.Output
	o := connectivity.Options{}
	cmd := &cobra.Command{
		Use:   "test",
		Short: "Run a connectivity test in the cluster",
		Long: `Run a connectivity test that makes a gRPC call over each data path: directly,
through the sidecar (by redirection and on its port), from a proxyless gRPC
client, and to pods on the same node and on another node. If the controller is
installed, it also tests xDS over TLS and a restricted Pod Security namespace.

The test creates its own namespace with two servers and one pod per client type,
all using the agents' image. It deletes them when it finishes or is interrupted.
If the command is killed, the next run cleans up.

The exit code is 1 if a path failed. Paths that the cluster does not support are
skipped, with the reason.`,
		Example: `  # Test all paths
  fingerpost test

  # Keep the pods to investigate a failure
  fingerpost test --keep`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := output.Check(); err != nil {
				return err
			}
			if o.Timeout <= 0 {
				return cli.UsageError("invalid --timeout %s: must be positive", o.Timeout)
			}
			config, err := env.RESTConfig()
			if err != nil {
				return err
			}
			if o.API, err = kubeclient.New(config); err != nil {
				return err
			}
			defer o.API.Close()
			if o.Agents == "" {
				o.Agents = podexec.FindNamespace(cmd.Context(), o.API)
			}
			o.Progress = progress(cmd.ErrOrStderr())
			rows, err := connectivity.Run(cmd.Context(), o)
			if len(rows) > 0 {
				body, jsonErr := json.Marshal(rows)
				if jsonErr != nil {
					return jsonErr
				}
				if _, err := cli.Present(cmd.OutOrStdout(), &output, body, testTable); err != nil {
					return err
				}
			}
			switch {
			case err != nil:
				return fmt.Errorf("test: %w", err)
			case connectivity.HasFailed(rows):
				return errors.New("test: at least one path failed")
			}
			return nil
		},
	}
	f := cmd.Flags()
	output.Add(cmd)
	env.AddFlags(cmd)
	f.StringVar(&o.Namespace, "test-namespace", "fingerpost-test", "`namespace` to create for the test and delete afterwards")
	f.StringVar(&o.Agents, "agents-namespace", "", agentclient.AgentsNamespaceUsage)
	f.StringVar(&o.Image, "test-image", "", "Fingerpost `image` for the test pods (default: the agents' image)")
	f.DurationVar(&o.Timeout, "timeout", time.Minute, "time to wait for the servers to start, and again for the clients to finish")
	f.BoolVar(&o.Keep, "keep", false, "keep the test pods and namespaces; the next run deletes them")
	cmd.AddCommand(newTestServer(), newTestClient())
	return cmd
}

// progress returns a function that prints one progress message per line.
func progress(out io.Writer) func(string) {
	return func(text string) { fmt.Fprintln(out, cli.EscapeControls(text)) }
}

func testTable(w *cli.Table, rows []connectivity.Row) {
	w.Row("PATH", "STATE", "DETAIL")
	for _, r := range rows {
		path, state := r.Title(), string(r.State)
		for _, line := range cli.Wrap(r.Detail, 120-48) {
			w.Row(path, state, line)
			path, state = "", ""
		}
	}
	for _, r := range rows {
		if r.Next != "" && r.State == connectivity.Failed {
			w.Row("") // ends column alignment, so that the command stays on one line for copying
			w.Row("To investigate \"" + r.Title() + "\":")
			w.Row("  " + r.Next)
		}
	}
}

// newTestServer returns the command that the server pods run.
func newTestServer() *cobra.Command {
	return &cobra.Command{
		Use: "server", Short: "Run a server for fingerpost test", Hidden: true, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return connectivity.Serve(cmd.Context(), os.Getenv("POD_NAME"), os.Getenv("POD_IP"))
		},
	}
}

// newTestClient returns the command that the client pods run. It writes its results to the container's termination
// message.
func newTestClient() *cobra.Command {
	var calls, message string
	var timeout time.Duration
	cmd := &cobra.Command{
		Use: "client", Short: "Run a client for fingerpost test", Hidden: true, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var list []connectivity.Call
			if err := json.Unmarshal([]byte(calls), &list); err != nil {
				return cli.UsageError("invalid --calls: %w", err)
			}
			results, err := json.Marshal(connectivity.Client(cmd.Context(), list, timeout))
			if err != nil {
				return err
			}
			fmt.Fprintln(cmd.OutOrStdout(), string(results))
			return os.WriteFile(message, results, 0o644)
		},
	}
	f := cmd.Flags()
	f.StringVar(&calls, "calls", "[]", "calls to make, as `JSON`")
	f.StringVar(&message, "message", "/dev/termination-log", "`file` to write the results to")
	f.DurationVar(&timeout, "timeout", 30*time.Second, "time to keep retrying each call")
	return cmd
}
