// Package kernel contains the agent components that depend on the node's kernel:
//
//   - [Authenticator] identifies the pod behind a Unix socket connection.
//   - [Paths] tracks routes and connection statistics for pod addresses.
//   - [Redirection] redirects pod connections to their sidecars.
//   - [Origins] finds the network namespace behind a connection for xDS over TLS.
//   - [Strict] blocks plaintext traffic to and from strict pods.
//   - [Resetter] resets connections to unreachable nodes.
//   - [TunnelResetter] closes tunnels that are no longer allowed.
//   - [BypassMonitor] resets connections that bypass their sidecar, and detects HTTP/2 on unmarked ports.
//
// A component turns itself off if the kernel or the agent's capabilities do not support it. The rest of the agent keeps
// working, and the component tries again every 30 seconds.
package kernel

import (
	"context"
	"log/slog"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/detection"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
)

// checkInterval is how often the agent verifies that its eBPF programs are still attached, and retries failed
// attachments.
const checkInterval = 30 * time.Second

// retryUntil calls try after each checkInterval, until try succeeds or ctx is canceled. It reports whether try succeeded.
func retryUntil(ctx context.Context, try func() bool) bool {
	for notify.Sleep(ctx, checkInterval) {
		if try() {
			return true
		}
	}
	return false
}

// Options holds the dependencies shared by [Paths], [Redirection], [Strict] and [Resetter].
type Options struct {
	Node      string // the name of this node
	Directory *nodecache.Directory
	Store     *kube.Store
	Cgroup    string // where programs are attached; defaults to the cgroup that contains all pods
	StateDir  string // may be empty
	SocketDir string // the directory of the ADS socket; may be empty
	Health    *health.Registry
	Logger    *slog.Logger
	Programs  Programs // nil: the real kernel

	// Detected is required by [BypassMonitor], which adds ports. With BalanceDetected, [Redirection] redirects them.
	Detected        *detection.Ports
	BalanceDetected bool
	// ReportDetected, if set, is called when a pod's connections to a detected port begin to be load-balanced.
	ReportDetected func(detection.Port, detection.Client)
}
