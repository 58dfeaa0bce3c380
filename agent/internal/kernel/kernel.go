// Package kernel is what the agent has of its node's kernel: which pod connects to a unix
// socket ([Authenticator]), what a connection to a pod takes ([Paths]), the redirection of
// connections to sidecars ([Redirection]), the refusal of plaintext ([Strict]), and the end of
// connections to lost nodes ([Resetter]). Each is a part of its own that is off where
// the kernel, or what the agent may do, does not allow it. The rest of the agent then works
// without it.
package kernel

import (
	"log/slog"
	"time"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/nodecache"
)

// checkInterval is how often the agent looks whether its BPF programs are still attached,
// and tries again to attach those that could not be.
const checkInterval = 30 * time.Second

// Options are what [Paths], [Redirection], [Strict] and [Resetter] need.
type Options struct {
	Node      string // the name of this node
	Directory *nodecache.Directory
	Store     *kube.Store
	Cgroup    string // to which programs are attached; empty: that of the node's pods
	Health    *health.Registry
	Logger    *slog.Logger
}
