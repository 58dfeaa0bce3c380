package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/uninstall"
	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/xds/ads/socket"
)

func newUninstall() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "uninstall",
		Short: "Remove Fingerpost from the cluster or from one node",
		Example: `  # Preview the removal, then remove Fingerpost from the cluster
  fingerpost uninstall cluster --dry-run
  fingerpost uninstall cluster`,
		Args: cobra.NoArgs,
		// Printing the help would exit with 0, which a script takes for a removal.
		RunE: func(cmd *cobra.Command, _ []string) error {
			return cli.UsageError("nothing was removed: specify %[1]s cluster or %[1]s node", cmd.CommandPath())
		},
	}
	cmd.AddCommand(newUninstallCluster(), newUninstallNode())
	return cmd
}

// selectNodeCleanup runs "uninstall node" in the cleanup pods that the CLI of v0.7.0 creates from the agents' image.
// These pods omit the subcommand, and start only after the agents are deleted, so they must not fail.
func selectNodeCleanup(root *cobra.Command, args []string) {
	hasPodVariables := os.Getenv("FINGERPOST_HOST_PROC") != "" && os.Getenv("FINGERPOST_REPORT") != ""
	if hasPodVariables && slices.Equal(args, []string{"uninstall"}) {
		root.SetArgs([]string{"uninstall", "node"})
	}
}

// clusterUninstall holds the flags of "uninstall cluster".
type clusterUninstall struct {
	uninstall.Options
	env cli.Env
	yes bool
}

func newUninstallCluster() *cobra.Command {
	var c clusterUninstall
	cmd := &cobra.Command{
		Use:   "cluster",
		Short: "Remove Fingerpost from the cluster",
		Long: `Remove Fingerpost from the cluster using your credentials, whether it was
installed with Helm, kustomize or kubectl. The command:

  1. disables injection, lists the pods that have a sidecar with the commands
     to restart them, and asks for confirmation
  2. saves the AuthorizationPolicies to a file in the current directory
  3. deletes the agents
  4. runs a cleanup pod on each node
  5. deletes all remaining objects and the namespace, but keeps a CA that the
     controller did not generate

You can interrupt the command and run it again at any point. It changes nothing
while any pod uses mTLS; disable mTLS first.

The exit code is 1 if you decline, if a node could not be cleaned, or if an
object was not deleted in time. The error lists what remains.`,
		Example: `  # Show what would be removed
  fingerpost uninstall cluster --dry-run

  # Remove Fingerpost without confirmation prompts
  fingerpost uninstall cluster --yes`,
		Args: cobra.NoArgs,
		RunE: c.run,
	}
	c.env.AddFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&c.Namespace, "agents-namespace", uninstall.DefaultNamespace, "`namespace` of the agents")
	f.BoolVar(&c.DryRun, "dry-run", false, "show what would be removed without changing anything")
	f.BoolVarP(&c.yes, "yes", "y", false, "skip the confirmation prompts")
	f.StringVar(&c.Image, "cleanup-image", "", "Fingerpost `image` for the cleanup pods (default: the agents' image)")
	f.BoolVar(&c.SkipNodes, "skip-nodes", false, "do not clean the nodes")
	f.DurationVar(&c.Timeout, "timeout", 2*time.Minute, "time that each step waits for nodes and objects")
	f.BoolVar(&c.Force, "force", false, "continue even if pods use mTLS or workloads have a sidecar in their own manifests")
	return cmd
}

func (c *clusterUninstall) run(cmd *cobra.Command, _ []string) error {
	config, err := c.env.RESTConfig()
	if err != nil {
		return err
	}
	c.Out, c.Program = cmd.OutOrStdout(), cmd.Root().CommandPath()
	c.Confirm = func(question string) (bool, error) {
		if c.yes {
			return true, nil
		}
		return confirm(cmd, question)
	}
	return uninstall.Cluster(cmd.Context(), config, c.Options)
}

// confirm prints a yes-or-no question to standard error and reads the response.
func confirm(cmd *cobra.Command, question string) (bool, error) {
	fmt.Fprintf(cmd.ErrOrStderr(), "\n%s [y/N] ", question)
	type answer struct {
		text string
		err  error
	}
	answered := make(chan answer, 1)
	go func() { // if ctx is canceled, this goroutine blocks until the process exits
		text, err := readLine(cmd.InOrStdin())
		answered <- answer{text, err}
	}()
	select {
	case <-cmd.Context().Done():
		return false, cmd.Context().Err()
	case a := <-answered:
		if errors.Is(a.err, io.EOF) && a.text == "" {
			return false, cli.UsageError("cannot prompt for confirmation without a terminal; " +
				"use --yes to run all steps without a pause, or --dry-run to list them")
		}
		text := strings.ToLower(strings.TrimSpace(a.text))
		return text == "y" || text == "yes", nil
	}
}

// readLine reads one line without buffering, so that it does not consume the response to the next question.
func readLine(in io.Reader) (string, error) {
	var line []byte
	for b := make([]byte, 1); ; {
		if _, err := io.ReadFull(in, b); err != nil || b[0] == '\n' {
			return string(line), err
		}
		line = append(line, b[0])
	}
}

// nodeUninstall holds the flags of "uninstall node".
type nodeUninstall struct {
	agent.Config
	pins, hostProc, report string
	force                  bool
}

func newUninstallNode() *cobra.Command {
	var n nodeUninstall
	cmd := &cobra.Command{
		Use:   "node",
		Short: "Remove the agent's files and eBPF programs from this machine",
		Long: `Remove what the agent leaves on this machine after it exits: pinned eBPF programs
and maps, sockets, lock files and state files. Each removed path is printed. Pass
the same path flags as to the agent. The command is idempotent.

Removing eBPF programs and maps requires CAP_BPF and CAP_NET_ADMIN. Connections
that are already redirected keep using their sidecar; new connections go directly
to their destination. With CAP_SYS_ADMIN, running sidecars keep the programs of
their ClusterIP fallback until they exit. The directory of the ADS socket is kept,
because running pods mount it and would find a future agent's socket there.

Nothing is removed while an agent is running, unless you pass --force. Delete the
DaemonSet first.`,
		Example: `  # Clean this node after the agent has stopped
  fingerpost uninstall node

  # On the host, also remove the socket directory if no container mounts it
  fingerpost uninstall node --host-proc /proc`,
		Args: cobra.NoArgs,
		RunE: n.run,
	}
	n.Config = agent.Defaults()
	f := cmd.Flags()
	f.BoolVar(&n.force, "force", false, "clean up even if an agent is running; that agent then recreates its sockets")
	f.StringVar(&n.ADSSocket, "ads-socket", n.ADSSocket, "`path` of the ADS socket")
	f.StringVar(&n.AdminSocket, "admin-socket", n.AdminSocket, "`path` of the admin socket")
	f.StringVar(&n.StateDir, "state-dir", n.StateDir, "`directory` of the agent's state files; empty to keep them")
	f.StringVar(&n.pins, "redirect-dir", redirection.PinDir, "`directory` of the pinned eBPF programs and maps")
	f.StringVar(&n.hostProc, "host-proc", "", "`directory` where the host's /proc is mounted; cleans the host, "+
		"including the directory of the ADS socket if no container mounts it")
	f.StringVar(&n.report, "report", "", "`file` to write the number of removed paths to, as JSON")
	return cmd
}

func (n *nodeUninstall) run(cmd *cobra.Command, _ []string) error {
	var removed []string
	var mounted int
	var err error
	if n.hostProc == "" {
		removed, err = agent.Uninstall(n.Config, n.pins, n.force)
	} else {
		removed, mounted, err = agent.UninstallHost(n.Config, n.pins, n.force, n.hostProc, injection.UID)
	}
	for _, path := range removed {
		fmt.Fprintln(cmd.OutOrStdout(), cli.EscapeControls(path))
	}
	var held *socket.InUseError
	switch {
	case errors.As(err, &held):
		return fmt.Errorf("nothing was removed: %s; delete the DaemonSet or stop the agent first, or use --force",
			held.Holder())
	case err != nil:
		return err
	case len(removed) == 0:
		fmt.Fprintln(cmd.OutOrStdout(), "nothing to remove on this node")
		if n.hostProc == "" {
			fmt.Fprintf(cmd.OutOrStdout(), "to remove Fingerpost from the cluster, run: %s uninstall cluster\n", cmd.Root().CommandPath())
		}
	}
	if mounted > 0 {
		fmt.Fprintf(cmd.OutOrStdout(), "kept the directory of the ADS socket: still mounted by %s\n", format.Plural(mounted, "container"))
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
