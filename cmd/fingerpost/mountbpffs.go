package main

import (
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/bpf/redirect"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
)

func newMountBPFFS() *cobra.Command {
	dir, namespace, pins := filepath.Dir(redirect.DefaultDir), "", ""
	cmd := &cobra.Command{
		Use:   "mount-bpffs",
		Short: "Mount the bpf file system of this node, if it is not mounted",
		Long: `Mount the bpf file system of this node, if it is not mounted. The agent needs it
to redirect connections to sidecars.

Most nodes have it from systemd; those of kind do not. The agents' DaemonSet runs
this command as an init container, which may mount, so that the agent need not.

The exit code is 0 also where nothing can be mounted, with the reason on standard
error: the agent starts without, and fingerpost status says what is off.`,
		Args: cobra.NoArgs,
		Run: func(cmd *cobra.Command, _ []string) {
			mounted, err := redirect.MountFS(namespace, dir)
			switch {
			case err != nil:
				fmt.Fprintf(cmd.ErrOrStderr(), "%s\nThe agent starts without redirection; see fingerpost status.\n", cli.OneLine(err))
			case mounted:
				fmt.Fprintln(cmd.OutOrStdout(), dir+": mounted")
			default:
				fmt.Fprintln(cmd.OutOrStdout(), dir+": mounted already")
			}
			if err != nil || pins == "" {
				return
			}
			own := filepath.Join(dir, filepath.Base(redirect.DefaultDir))
			if err := redirect.MountPins(namespace, own, pins); err != nil {
				fmt.Fprintf(cmd.ErrOrStderr(), "%s\nThe agent starts without redirection; see fingerpost status.\n", cli.OneLine(err))
				return
			}
			fmt.Fprintln(cmd.OutOrStdout(), pins+": shows "+own)
		},
	}
	f := cmd.Flags()
	f.StringVar(&dir, "dir", dir, "`directory` where the bpf file system is to be")
	f.StringVar(&pins, "pins", pins, "`directory` where the agents' own part of the file system is to be seen as well; empty: nowhere")
	f.StringVar(&namespace, "mount-namespace", namespace, "`file` of the mount namespace to mount in, such as /host/proc/1/ns/mnt (default: that of this process)")
	return cmd
}
