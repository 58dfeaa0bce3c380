package agentclient

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/podexec"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/xds/ads/socket"
)

const (
	// requestTimeout is the timeout for a request to the local agent.
	requestTimeout = 10 * time.Second
	// recollectTimeout exceeds the time that the agent waits for pods during rediscovery.
	recollectTimeout = 40 * time.Second
)

// node queries the local agent through its admin socket.
type node struct {
	socket  string
	timeout time.Duration // 0 selects the default
}

// Node returns a client for the agent at an admin socket. A timeout of 0 selects the default.
func Node(socket string, timeout time.Duration) adminapi.Client {
	return node{socket: socket, timeout: timeout}
}

// Do implements [adminapi.Client].
func (n node) Do(ctx context.Context, e *adminapi.Endpoint, query url.Values) ([]byte, error) {
	timeout := requestTimeout
	if e == adminapi.Recollect {
		timeout = recollectTimeout
	}
	timeout = cmp.Or(n.timeout, timeout)
	code, body, err := n.send(ctx, e.Method, &url.URL{Path: e.Path, RawQuery: query.Encode()}, timeout)
	if err == nil && code != http.StatusOK {
		var r agent.Readiness
		if json.Unmarshal(body, &r) == nil {
			return nil, errors.New("not ready: " + r.Reason)
		}
		text := strings.TrimSpace(string(body))
		if text == adminapi.UnknownPath {
			text = fmt.Sprintf("the agent runs an older release that does not support %s; upgrade the agent", e.Path)
		}
		return nil, errors.New(text)
	}
	return body, err
}

// send returns the HTTP status code and body of the response.
func (n node) send(ctx context.Context, method string, u *url.URL, timeout time.Duration) (int, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if n.socket == "" {
		return 0, nil, cli.UsageError("--admin-socket must not be empty")
	}
	path := agent.OwnAdminSocket(n.socket)
	client := http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return socket.Dial(ctx, path)
		},
	}}
	u.Scheme, u.Host = "http", "agent"
	req, err := http.NewRequestWithContext(ctx, method, u.String(), nil)
	if err != nil {
		return 0, nil, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return 0, nil, unreachable(path, err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, nil, fmt.Errorf("failed to read the agent's response: %w", err)
	}
	return resp.StatusCode, body, nil
}

// errNoAgent means that no agent listens on the socket.
var errNoAgent = errors.New("no agent")

func unreachable(socket string, err error) error {
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%w at %s: socket does not exist; "+
			"check that the agent is running and --admin-socket is correct, "+
			"or use --kubeconfig or --context to query a cluster", errNoAgent, socket)
	case errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Errorf("%w at %s: connection refused; the agent may have crashed", errNoAgent, socket)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("failed to open %s: %w; run as the agent's user", socket, fs.ErrPermission)
	}
	var u *url.Error
	if errors.As(err, &u) {
		err = u.Err
	}
	return fmt.Errorf("failed to query the agent at %s: %w; check --admin-socket", socket, err)
}

// NewRequest returns the hidden command that [podexec.Client] runs in an agent's container.
func NewRequest() *cobra.Command {
	var n node
	cmd := &cobra.Command{
		Use:    podexec.RequestCommand + " METHOD PATH",
		Short:  "Send a request to the local agent and print the HTTP status and body",
		Hidden: true,
		Args:   cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			u, err := url.Parse(args[1])
			if err != nil {
				return cli.UsageError("%w", err)
			}
			code, body, err := n.send(cmd.Context(), args[0], u, recollectTimeout)
			if errors.Is(err, errNoAgent) {
				return &podexec.NoAgentError{Err: err}
			}
			if err != nil {
				return err
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "%d\n%s", code, body)
			return err
		},
	}
	cmd.Flags().StringVar(&n.socket, "admin-socket", agent.Defaults().AdminSocket, "`path` of the agent's admin socket")
	return cmd
}
