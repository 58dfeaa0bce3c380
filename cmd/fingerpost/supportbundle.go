package main

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/supportbundle"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

func newSupportBundle() *cobra.Command {
	var env cli.Env
	o := supportbundle.Options{Version: buildVersion()}
	var file string
	var megabytes int64
	cmd := &cobra.Command{
		Use:   "support-bundle",
		Short: "Collect agent state and logs into an archive",
		Long: `Collect the state and logs of all agents and the controller into a .tar.gz
archive, using your credentials. The archive contains agent state, metrics,
current and previous container logs, Events, node status and the result of
"fingerpost check". Its index.txt lists the files, and explains any that could
not be collected.

The archive contains no Secrets, no payloads and no environment variables of
other containers. Text that looks like a key or token is redacted. Review the
archive before you share it: it names your workloads, nodes and gRPC services.`,
		Example: `  # Collect from all nodes
  fingerpost support-bundle

  # Collect from two nodes into a specific file
  fingerpost support-bundle --node worker-1 --node worker-2 --output-file /tmp/bundle.tar.gz`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if megabytes <= 0 {
				return cli.UsageError("invalid --max-size %d: must be positive", megabytes)
			}
			if err := agentclient.CheckTimeout(o.Timeout); err != nil {
				return err
			}
			config, err := env.RESTConfig()
			if err != nil {
				return err
			}
			agents, err := connectAgents(cmd.Context(), config, o.Namespace)
			if err != nil {
				return err
			}
			defer agents.Close()
			o.Agents, o.Namespace = agents, agents.Namespace()
			o.Config, o.MaxBytes, o.Progress = config, megabytes<<20, progress(cmd.ErrOrStderr())
			file = cmp.Or(file, "fingerpost-support-"+time.Now().UTC().Format("20060102-150405")+".tar.gz")
			s, err := writeBundle(cmd, file, o)
			if err != nil {
				return fmt.Errorf("failed to write support bundle: %w", err)
			}
			fmt.Fprintf(cmd.OutOrStdout(), "%s: %s, %d missing, %d keys or tokens redacted; see index.txt in the archive\n",
				file, format.Plural(s.Files, "file"), s.Missing, s.Redacted)
			return nil
		},
	}
	f := cmd.Flags()
	f.StringVar(&file, "output-file", "", "`file` to write (default: ./fingerpost-support-TIME.tar.gz)")
	env.AddFlags(cmd)
	agentclient.AddTimeout(cmd, &o.Timeout)
	f.StringVar(&o.Namespace, "agents-namespace", "", agentclient.AgentsNamespaceUsage)
	f.StringArrayVar(&o.Nodes, "node", nil, "collect only from the agent on this `node`; can be repeated (default: all)")
	f.Int64Var(&megabytes, "max-size", 200, "maximum total size before compression, in `MB`")
	return cmd
}

// writeBundle writes the bundle atomically, readable only by its owner.
func writeBundle(cmd *cobra.Command, file string, o supportbundle.Options) (s supportbundle.Summary, err error) {
	out, err := os.CreateTemp(filepath.Dir(file), ".fingerpost-support-")
	if err != nil {
		return s, err
	}
	defer os.Remove(out.Name()) // no-op after the rename
	s, err = supportbundle.Write(cmd.Context(), out, o)
	if err = cmp.Or(err, out.Close()); err != nil {
		return s, err
	}
	return s, os.Rename(out.Name(), file)
}
