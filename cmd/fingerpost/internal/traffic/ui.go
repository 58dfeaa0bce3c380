package traffic

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/ui"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

func newUI(env *cli.Env) *cobra.Command {
	f := agentclient.Flags{Env: env}
	port, noOpen := 0, false
	cmd := &cobra.Command{
		Use:   "ui",
		Short: "Show a live map of the calls between workloads in the browser",
		Long: `Show a live map of the calls between workloads in the browser: how many there are,
how many fail, and why. An edge leads to its methods, to its last failed calls, and
to what explain call says of them.

The command itself serves the page, at 127.0.0.1 alone, until Ctrl-C. The address
that it prints has a token: whoever knows it sees what you may see.`,
		Example: `  kubectl fingerpost ui
  kubectl fingerpost ui -n shop --port 8080 --no-open`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if port < 0 || port > 65535 {
				return cli.UsageError("--port %d: say a port, or 0 for any free one", port)
			}
			src, err := f.Open(cmd)
			if err != nil {
				return err
			}
			defer src.Close()
			return serveUI(cmd, src, f.Namespace, port, !noOpen)
		},
	}
	f.AddNamespace(cmd)
	cmd.Flags().IntVar(&port, "port", 0, "`port` of 127.0.0.1 to serve the page at (default: any free one)")
	cmd.Flags().BoolVar(&noOpen, "no-open", false, "do not open the browser")
	return cmd
}

// serveUI serves the page until the command is interrupted.
func serveUI(cmd *cobra.Command, src *agentclient.Source, namespace string, port int, open bool) error {
	ctx := cmd.Context()
	missing := func(reports []callstats.Report) []string { return DescribeMissing(reports, "", time.Now()) }
	server := ui.New(ui.Options{Agents: src.WithWarnings, Asked: src.Asked(), Namespace: namespace, Missing: missing})
	if err := server.Refresh(ctx); err != nil { // otherwise the page would say it
		return err
	}
	l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
	if err != nil {
		return fmt.Errorf("serve the page: %w; is --port in use?", err)
	}
	address := server.Address(l.Addr())
	fmt.Fprintf(cmd.OutOrStdout(), "%s\n", address)
	if open {
		if err := openBrowser(address); err != nil {
			fmt.Fprintf(cmd.ErrOrStderr(), "fingerpost: open the address yourself: %s\n", cli.OneLine(err))
		}
	}
	s := http.Server{Handler: server, ReadHeaderTimeout: 10 * time.Second}
	defer context.AfterFunc(ctx, func() { _ = s.Close() })()
	if err := s.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// openBrowser opens an address in the user's browser, and does not wait for it.
func openBrowser(address string) error {
	if os.Getenv("DISPLAY") == "" && os.Getenv("WAYLAND_DISPLAY") == "" {
		return errors.New("this machine has no display")
	}
	cmd := exec.Command("xdg-open", address)
	if err := cmd.Start(); err != nil {
		return err
	}
	go func() { _ = cmd.Wait() }()
	return nil
}
