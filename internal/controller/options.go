// Package controller has the options of the controller. Its subpackages have what the controller shares with agents,
// the CLI and tests. The server is in cmd/fingerpost/internal/controller.
package controller

import (
	"log/slog"
	"time"

	"k8s.io/client-go/rest"
)

// Options configure a controller. API and Namespace are required.
type Options struct {
	API          *rest.Config
	Namespace    string // of the controller and the agents
	AgentAccount string // the agents' service account; empty: fingerpost
	Address      string // of the HTTPS server; empty: any free port of 127.0.0.1
	HTTPAddress  string // of /live, /ready and /metrics; empty: off
	Logger       *slog.Logger
	Version      string

	SidecarImage string // image that the admission webhook injects; empty: the default
	EgressPort   uint16 // of injected sidecars; zero: the default

	CertificateLifetime time.Duration // of the certificates of pods; zero: 24 hours
	RotationDelay       time.Duration // how long a new CA waits for kubelets to update ConfigMaps in pods; zero: 5 minutes
	RotationTimeout     time.Duration // how much longer it waits for agents that do not confirm it; zero: an hour
}
