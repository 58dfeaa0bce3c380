package agent

import (
	"fmt"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/explain"
	"github.com/fingerpost/fingerpost/agent/internal/podrelay"
	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/format"
	"github.com/fingerpost/fingerpost/internal/health"
)

// Status is the response of /status.
type Status struct {
	Node    string `json:"node"`
	Version string `json:"version"`
	Source  Source `json:"source"`
	// Gate is open if the agent serves clients, and closed otherwise. Reason explains why it is closed, or lists the
	// owners with pending discovery.
	Gate   string         `json:"gate"`
	Reason string         `json:"reason"`
	Owners map[string]int `json:"owners"` // by discovery state
	Pods   int            `json:"pods"`   // serving and draining
	// Proxies counts the connected clients. Nacks counts, over all clients, the resource types whose last update was
	// rejected.
	Proxies int `json:"proxies"`
	Nacks   int `json:"nacks"`
	// Withheld counts resources that are withheld from clients that rejected them. Slow counts clients that are not
	// reading or acknowledging updates.
	Withheld int `json:"withheld,omitempty"`
	Slow     int `json:"slow,omitempty"`
	// Limited counts clients with warnings; see fingerpost proxies.
	Limited int `json:"limited,omitempty"`
	// Idle counts sidecars that handle no calls. IdleReason is the most common reason.
	Idle       int    `json:"idle,omitempty"`
	IdleReason string `json:"idle_reason,omitempty"`
	// Unbalanced lists the unmarked ports to which the node's pods send gRPC calls without load balancing.
	Unbalanced []callstats.UnbalancedPort `json:"unbalanced_ports,omitempty"`
	// NodesLost lists the nodes that other agents cannot reach. NodesNotReadyAnswering lists the nodes that are
	// NotReady but reachable. See fingerpost nodes.
	NodesLost              []string `json:"nodes_lost,omitempty"`
	NodesNotReadyAnswering []string `json:"nodes_not_ready_answering,omitempty"`
	// Components has the state of each component. It is nil for agents of v0.2.0 and earlier; see [Status.Health].
	Components map[string]ComponentState `json:"components,omitempty"`
	// Parts has the same states in human-readable form: "on", "on: detail" or "off: reason".
	Parts map[string]string `json:"parts"`
	// Failures are the features that are enabled but do not work. It is nil if there are none, and for agents of
	// v0.2.0 and earlier.
	Failures []Failure `json:"failures,omitzero"`
	// Limits has the concurrency limits for background jobs, keyed by flag name.
	Limits map[string]schedule.Setting `json:"limits,omitempty"`
}

// ComponentState is the health of a component: on or off, a stable reason code, and a human-readable message.
type ComponentState = health.State

// Health returns the states and failures in a form that also covers agents of v0.2.0 and earlier.
func (s *Status) Health() health.Report {
	return health.Report{Components: s.Components, Failures: s.Failures, Parts: s.Parts}
}

// Source is the state of the source of pods.
type Source struct {
	Kind   string `json:"kind"` // kube or file
	Synced bool   `json:"synced"`
	// StaleSeconds is the time since the source failed; 0 if it works.
	StaleSeconds int64  `json:"stale_seconds"`
	Error        string `json:"error"`
	// Warning points out a likely mistake, such as a file without pods.
	Warning string `json:"warning,omitempty"`
	// PodWatch is the agent's role in the relayed pod watch: relay, lean or fallback. It is empty if every agent
	// watches all pods.
	PodWatch string `json:"pod_watch,omitempty"`
}

// Trouble returns the most important problem in one line, or "" if there is none.
func (s *Status) Trouble() string {
	report := s.Health()
	failures := report.Failed()
	switch {
	case !s.Source.Synced:
		return "cache not synced: " + s.Source.Error
	case s.Gate != gateOpen:
		return "the agent is not ready: " + s.Reason
	case report.State(health.Sockets).IsOff():
		return "sockets are " + s.Parts[health.Sockets]
	case len(failures) > 0:
		return failures[0].String()
	case s.Source.Error != "":
		return fmt.Sprintf("the source has been stale for %s: %s", time.Duration(s.Source.StaleSeconds)*time.Second, s.Source.Error)
	case s.Nacks > 0:
		return fmt.Sprintf("%s rejected by clients; see fingerpost proxies", format.Plural(s.Nacks, "update"))
	case s.Source.PodWatch == string(podrelay.RoleFallback):
		return "no relays are available, so the agent watches all pods itself; " + podrelay.Advice
	}
	return ""
}

// countIdle counts the sidecars that handle no calls, and finds the most common reason.
func (s *Status) countIdle(clients []ProxyView) {
	reasons := map[string]int{}
	for _, c := range clients {
		if c.Calls.State == explain.CallsNone {
			s.Idle++
			reasons[c.Calls.Reason]++
		}
	}
	for reason, n := range reasons {
		if most := reasons[s.IdleReason]; n > most || n == most && reason < s.IdleReason {
			s.IdleReason = reason
		}
	}
}

// Readiness is the response of /ready.
type Readiness struct {
	Ready bool `json:"ready"`
	// Reason explains why the agent is not ready, or lists the owners with pending discovery.
	Reason string `json:"reason"`
}

// Failure is a feature that is enabled on the node but does not work, such as redirection or strict mode.
type Failure = health.Failure

// The values of [Status.Gate]. The agent serves no clients until the gate opens.
const (
	gateOpen   = "open"
	gateClosed = "closed"
)
