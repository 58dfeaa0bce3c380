package traffic

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"runtime"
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
		Short: "Show a live map of calls in the browser",
		Long: `Show a live map of the calls between workloads, with request rates, failure rates
and failure reasons. Select an edge to see its methods and recent failed calls,
and to explain how they were routed.

The command serves the page on 127.0.0.1 until interrupted. The printed URL
contains an access token; anyone who can open it sees the same data as you.`,
		Example: `  # Open the map in the default browser
  fingerpost ui

  # Serve one namespace on a fixed port without opening a browser
  fingerpost ui -n shop --port 8080 --no-open`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if port < 0 || port > 65535 {
				return cli.UsageError("invalid --port %d: must be between 0 and 65535", port)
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
	cmd.Flags().IntVar(&port, "port", 0, "`port` to listen on at 127.0.0.1 (default: any free port)")
	cmd.Flags().BoolVar(&noOpen, "no-open", false, "do not open the browser")
	return cmd
}

// serveUI serves the page until the command is interrupted.
func serveUI(cmd *cobra.Command, src *agentclient.Source, namespace string, port int, open bool) error {
	ctx := cmd.Context()
	server := ui.New(ui.Options{
		Agents:    src.WithWarnings,
		Asked:     src.Description(),
		Namespace: namespace,
		Missing:   func(reports []callstats.Report) []string { return DescribeMissing(reports, "", time.Now()) },
	})
	if err := server.Refresh(ctx); err != nil { // fail in the terminal rather than on the page
		return err
	}
	l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
	if err != nil {
		return fmt.Errorf("failed to serve the page: %w; try another --port", err)
	}
	fmt.Fprintln(cmd.OutOrStdout(), server.Address(l.Addr()))
	if open {
		if err := openBrowser(server.AddressForBrowser(l.Addr())); err != nil {
			fmt.Fprintf(cmd.ErrOrStderr(), "fingerpost: failed to open a browser: %s; open the URL manually\n",
				cli.OneLine(err))
		}
	}
	s := http.Server{Handler: server, ReadHeaderTimeout: 10 * time.Second}
	defer context.AfterFunc(ctx, func() { _ = s.Close() })()
	if err := s.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// openBrowser opens a URL in the default browser without waiting for it to exit.
func openBrowser(address string) error {
	var cmd *exec.Cmd
	switch {
	case runtime.GOOS == "darwin":
		cmd = exec.Command("open", address)
	case runtime.GOOS == "windows":
		cmd = exec.Command("rundll32", "url.dll,FileProtocolHandler", address)
	case os.Getenv("DISPLAY") == "" && os.Getenv("WAYLAND_DISPLAY") == "":
		return errors.New("no display is available")
	default:
		cmd = exec.Command("xdg-open", address)
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	go func() { _ = cmd.Wait() }()
	return nil
}
