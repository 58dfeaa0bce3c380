// Package controller defines the controller's options. Its subpackages contain the code that the controller shares with
// agents, the CLI and tests. The server is in cmd/fingerpost/internal/controller.
package controller

import (
	"log/slog"
	"time"

	"k8s.io/client-go/rest"
)

// Options configure a controller. API and Namespace are required.
type Options struct {
	API          *rest.Config
	Namespace    string // namespace of the controller and the agents
	AgentAccount string // the agents' service account; empty: fingerpost
	Address      string // HTTPS listen address; empty: any free port on 127.0.0.1
	HTTPAddress  string // listen address for /live, /ready and /metrics; empty: disabled
	Logger       *slog.Logger
	Version      string

	RemovalGuards bool // maintain the admission policies that deny accidental deletions

	SidecarImage string // image that the admission webhook injects; empty: the default
	EgressPort   uint16 // egress port of injected sidecars; zero: the default
	// SidecarResources are the default quantities of injected sidecars; empty: the default requests, and no limits.
	SidecarResources struct{ CPURequest, CPULimit, MemoryRequest, MemoryLimit string }

	CertificateLifetime time.Duration // lifetime of pod certificates; zero: 24 hours
	RotationDelay       time.Duration // time for kubelets to distribute a new CA before it signs; zero: 5 minutes
	RotationTimeout     time.Duration // additional wait for agents that have not confirmed the new CA; zero: 1 hour
}
