package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/connectivity"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/podexec"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
)

func newTest() *cobra.Command {
	var env cli.Env
	var output cli.Output
	o := connectivity.Options{}
	cmd := &cobra.Command{
		Use:   "test",
		Short: "Call through every path of the cluster, and say which work",
		Long: `Call through every path of the cluster, and say which work: directly, through
the sidecar by redirection and by its port, by gRPC's xDS client without a
sidecar, to pods of the same node and of another one, and with the controller
by TLS and in a namespace with Pod Security restricted.

It creates a namespace of its own with two servers and a pod for each kind of
client, and removes all of it at the end, also after Ctrl-C. What a killed run
left is removed by the next. The pods use the image of the agents.

The exit code is 1 if a path failed. A path that the cluster does not have is
not tried, and says why.`,
		Example: `  fingerpost test
  fingerpost test --keep        # leave the pods, to look at what failed`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := output.Check(); err != nil {
				return err
			}
			if o.Timeout <= 0 {
				return cli.UsageError("--timeout %s: it must be longer than 0", o.Timeout)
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
				return errors.New("test: a path failed")
			}
			return nil
		},
	}
	f := cmd.Flags()
	output.Add(cmd)
	env.AddFlags(cmd)
	f.StringVarP(&o.Namespace, "namespace", "n", "fingerpost-test", "namespace that is created for the test, and removed")
	f.StringVar(&o.Agents, "agents-namespace", "", "namespace of the agents (default: where they are found)")
	f.StringVar(&o.Image, "image", "", "image with this program (default: that of the agents)")
	f.DurationVar(&o.Timeout, "timeout", time.Minute, "how long the servers may take to start, and then the clients for their calls")
	f.BoolVar(&o.Keep, "keep", false, "leave the pods and namespaces; the next run removes them")
	cmd.AddCommand(newTestServer(), newTestClient())
	return cmd
}

// progress returns a function that writes what a long command does, each on a line of its own.
func progress(out io.Writer) func(string) {
	return func(text string) { fmt.Fprintln(out, cli.EscapeControls(text)) }
}

func testTable(w *cli.Table, rows []connectivity.Row) {
	w.Row("PATH", "STATE", "DETAIL")
	for _, r := range rows {
		path, state := r.Path, string(r.State)
		for _, line := range cli.Wrap(r.Detail, 120-48) {
			w.Row(path, state, line)
			path, state = "", ""
		}
	}
	for _, r := range rows {
		if r.Next != "" && r.State == connectivity.Failed {
			w.Row("") // ends the columns: a command is on one line, to be copied
			w.Row("About " + r.Path + ":")
			w.Row("  " + r.Next)
		}
	}
}

// newTestServer is what the server pods run.
func newTestServer() *cobra.Command {
	return &cobra.Command{
		Use: "server", Short: "Answer the clients of fingerpost test", Hidden: true, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return connectivity.Serve(cmd.Context(), os.Getenv("POD_NAME"), os.Getenv("POD_IP"))
		},
	}
}

// newTestClient is what the client pods run. The results become the termination message of the container.
func newTestClient() *cobra.Command {
	var calls, message string
	var timeout time.Duration
	cmd := &cobra.Command{
		Use: "client", Short: "Make the calls of fingerpost test", Hidden: true, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var list []connectivity.Call
			if err := json.Unmarshal([]byte(calls), &list); err != nil {
				return cli.UsageError("--calls: %w", err)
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
	f.StringVar(&calls, "calls", "[]", "the calls as `JSON`")
	f.StringVar(&message, "message", "/dev/termination-log", "`file` for the results")
	f.DurationVar(&timeout, "timeout", 30*time.Second, "try each call for this long")
	return cmd
}
