package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/bpf/redirect"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/uninstall"
	"github.com/fingerpost/fingerpost/xds/ads/socket"
)

// uninstallNode has the flags for one node.
type uninstallNode struct {
	agent.Config
	pins, hostProc, report string
	force                  bool
}

func newUninstall() *cobra.Command {
	var env cli.Env
	node := uninstallNode{Config: agent.Defaults(), pins: redirect.DefaultDir}
	var o uninstall.Options
	var cluster, yes bool
	cmd := &cobra.Command{
		Use:   "uninstall",
		Short: "Remove Fingerpost from the cluster, or from this node",
		Long: `Remove Fingerpost from the cluster, or from this node.

With --cluster it removes all that was installed, by Helm, kustomize or kubectl, with
the rights of your kubeconfig:

  1. injection, so that new pods need no agent. Then it lists the pods that have a
     sidecar, says how to restart them, and asks whether to go on
  2. the agents
  3. what they left on the nodes, by a pod on each
  4. all other objects and the namespace

It can be interrupted and run again at any point. --dry-run says what would go.
It changes nothing while pods have TLS: turn that off first.

Without --cluster it removes from this node what agents leave there when they end:
the programs that redirect connections, with their maps; sockets, locks and the
checkpoint. Each path that was removed is printed. Connections that were redirected
go on to their sidecar, new ones go where they are dialled. The directory of the ADS
socket stays, since pods have it mounted and find there the socket of a later agent.
Programs and maps are removed where this process has CAP_BPF and CAP_NET_ADMIN; the
flags are to be those of the agent. While an agent runs nothing is removed, unless
with --force: delete its DaemonSet first. It is good to be run again.`,
		Example: `  fingerpost uninstall --cluster --dry-run
  fingerpost uninstall --cluster`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !cluster {
				for _, name := range []string{"dry-run", "yes", "image", "skip-nodes"} {
					if cmd.Flags().Changed(name) {
						return cli.UsageError("--%s is for --cluster; without --cluster this node is cleaned", name)
					}
				}
				if cli.OnCommandLine(cmd, "context") {
					return cli.UsageError("--context is for --cluster; without --cluster this node is cleaned")
				}
				return node.run(cmd)
			}
			config, err := env.RESTConfig()
			if err != nil {
				return err
			}
			o.Force, o.Out, o.Program = node.force, cmd.OutOrStdout(), cmd.Root().CommandPath()
			o.Confirm = func(question string) (bool, error) {
				if yes {
					return true, nil
				}
				return confirm(cmd, question)
			}
			return uninstall.Cluster(cmd.Context(), config, o)
		},
	}
	f := cmd.Flags()
	f.BoolVar(&cluster, "cluster", false, "remove all from the cluster")
	env.AddFlags(cmd)
	f.StringVarP(&o.Namespace, "namespace", "n", uninstall.DefaultNamespace, "namespace of the agents")
	f.BoolVar(&o.DryRun, "dry-run", false, "with --cluster: change nothing, and say what would be removed")
	f.BoolVarP(&yes, "yes", "y", false, "with --cluster: do not ask")
	f.StringVar(&o.Image, "image", "", "with --cluster: `IMAGE` that cleans the nodes (default: that of the agents)")
	f.BoolVar(&o.SkipNodes, "skip-nodes", false, "with --cluster: leave what is on the nodes")
	f.DurationVar(&o.Timeout, "timeout", 2*time.Minute, "with --cluster: how long each step waits for nodes and objects")
	f.BoolVar(&node.force, "force", false, "also while an agent runs, which then serves no new client; with --cluster: also if workloads have a sidecar in their own manifests, or pods have TLS")
	f.StringVar(&node.ADSSocket, "ads-socket", node.ADSSocket, "`path` of the ADS socket")
	f.StringVar(&node.AdminSocket, "admin-socket", node.AdminSocket, "`path` of the admin socket")
	f.StringVar(&node.StateDir, "state-dir", node.StateDir, "`directory` of the checkpoint; empty: leave it")
	f.StringVar(&node.pins, "redirect-dir", node.pins, "`directory` of the pinned programs and maps")
	f.StringVar(&node.hostProc, "host-proc", "", "`directory` with the processes of the host: clean the host, and remove the directory of the ADS socket too if no container has it mounted. On the host itself say /proc")
	f.StringVar(&node.report, "report", "", "`FILE` for the number of removed paths, as JSON")
	return cmd
}

// confirm asks a question on standard error, and reads the answer.
func confirm(cmd *cobra.Command, question string) (bool, error) {
	fmt.Fprintf(cmd.ErrOrStderr(), "\n%s [y/N] ", question)
	type answer struct {
		text string
		err  error
	}
	answered := make(chan answer, 1)
	go func() { // until the process ends, if it is interrupted here
		text, err := readLine(cmd.InOrStdin())
		answered <- answer{text, err}
	}()
	select {
	case <-cmd.Context().Done():
		return false, cmd.Context().Err()
	case a := <-answered:
		if errors.Is(a.err, io.EOF) && a.text == "" {
			return false, cli.UsageError("no answer, since there is no terminal: say --yes")
		}
		text := strings.ToLower(strings.TrimSpace(a.text))
		return text == "y" || text == "yes", nil
	}
}

// readLine reads a line and nothing after it, which is the answer to the next question.
func readLine(in io.Reader) (string, error) {
	var line []byte
	for b := make([]byte, 1); ; {
		if _, err := io.ReadFull(in, b); err != nil || b[0] == '\n' {
			return string(line), err
		}
		line = append(line, b[0])
	}
}

func (n *uninstallNode) run(cmd *cobra.Command) error {
	var removed []string
	var mounted int
	var err error
	if n.hostProc == "" {
		removed, err = agent.Uninstall(n.Config, n.pins, n.force)
	} else {
		removed, mounted, err = agent.UninstallHost(n.Config, n.pins, n.force, n.hostProc)
	}
	for _, path := range removed {
		fmt.Fprintln(cmd.OutOrStdout(), cli.EscapeControls(path))
	}
	var held *socket.InUseError
	switch {
	case errors.As(err, &held):
		return fmt.Errorf("%s, and nothing is removed while it runs; delete the agents' DaemonSet or stop the agent first, or say --force", held.Holder())
	case err != nil:
		return err
	case len(removed) == 0:
		fmt.Fprintln(cmd.OutOrStdout(), "there is nothing to remove on this node")
		if n.hostProc == "" {
			fmt.Fprintf(cmd.OutOrStdout(), "to remove Fingerpost from the cluster: %s --cluster\n", cmd.CommandPath())
		}
	}
	if mounted > 0 {
		fmt.Fprintf(cmd.OutOrStdout(), "the directory of the ADS socket stays: containers that have it mounted: %d\n", mounted)
	}
	if n.report == "" {
		return nil
	}
	text, err := json.Marshal(uninstall.NodeReport{Removed: len(removed), Mounted: mounted})
	if err != nil {
		return err
	}
	return os.WriteFile(n.report, text, 0o644)
}
