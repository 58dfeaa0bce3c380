package main

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/supportbundle"
	"github.com/fingerpost/fingerpost/internal/format"
)

func newSupportBundle() *cobra.Command {
	var env cli.Env
	o := supportbundle.Options{Version: buildVersion()}
	var file string
	var megabytes int64
	cmd := &cobra.Command{
		Use:   "support-bundle",
		Short: "Collect state and logs of all agents in one file",
		Long: `Collect state and logs of all agents and of the controller in one .tar.gz, with
your rights: what their commands show, metrics, the logs of this and the previous
container, Events, the state of nodes, and what fingerpost check says.

There are no Secrets, no environment of other containers and no payloads in it.
What looks like a key or a token in a log is replaced. Look into the file before
you give it away: names of workloads, nodes and gRPC services are in it.

Its index.txt lists the files, and what could not be had, with the reason.`,
		Example: `  fingerpost support-bundle
  fingerpost support-bundle --node worker-1 --node worker-2 --file /tmp/bundle.tar.gz`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if megabytes <= 0 {
				return cli.UsageError("--max-size %d: it must be larger than 0", megabytes)
			}
			config, err := env.RESTConfig()
			if err != nil {
				return err
			}
			reach, err := reachAgents(cmd.Context(), config, o.Namespace)
			if err != nil {
				return err
			}
			defer reach.Close()
			o.Agents, o.Namespace = reach, reach.Namespace()
			o.Config, o.MaxBytes, o.Progress = config, megabytes<<20, progress(cmd.ErrOrStderr())
			file = cmp.Or(file, "fingerpost-support-"+time.Now().UTC().Format("20060102-150405")+".tar.gz")
			s, err := writeBundle(cmd, file, o)
			if err != nil {
				return fmt.Errorf("support-bundle: %w", err)
			}
			fmt.Fprintf(cmd.OutOrStdout(), "%s: %s; not there: %d; keys and tokens replaced: %d; see its index.txt\n", file, format.Plural(s.Files, "file"), s.Missing, s.Redacted)
			return nil
		},
	}
	f := cmd.Flags()
	f.StringVarP(&file, "file", "f", "", "`FILE` to write (default: fingerpost-support-TIME.tar.gz in this directory)")
	env.AddFlags(cmd)
	f.StringVarP(&o.Namespace, "namespace", "n", "", "namespace of the agents (default: where they are found)")
	f.StringArrayVar(&o.Nodes, "node", nil, "only the agent of this `node`; may be repeated (default: all)")
	f.Int64Var(&megabytes, "max-size", 200, "most that all files have together before compression, in `MB`")
	return cmd
}

// writeBundle writes the file. It appears when it is complete, and only its owner may read it.
func writeBundle(cmd *cobra.Command, file string, o supportbundle.Options) (s supportbundle.Summary, err error) {
	out, err := os.CreateTemp(filepath.Dir(file), ".fingerpost-support-")
	if err != nil {
		return s, err
	}
	defer os.Remove(out.Name()) // nothing is there after the rename
	s, err = supportbundle.Write(cmd.Context(), out, o)
	if err = cmp.Or(err, out.Close()); err != nil {
		return s, err
	}
	return s, os.Rename(out.Name(), file)
}
