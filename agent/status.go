package agent

import (
	"github.com/fingerpost/fingerpost/agent/internal/explain"
	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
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
	// Components has the state of each component.
	Components map[string]ComponentState `json:"components,omitempty"`
	// Parts has the same states in human-readable form: "on", "on: detail" or "off: reason".
	Parts map[string]string `json:"parts"`
	// Failures are the features that are enabled but do not work. It is nil if there are none.
	Failures []Failure `json:"failures,omitzero"`
	// Problems lists everything that is wrong with the agent and its node's workloads, the most serious first.
	Problems []Problem `json:"problems,omitempty"`
	// Limits has the concurrency limits for background jobs, keyed by flag name.
	Limits map[string]schedule.Setting `json:"limits,omitempty"`
}

// ComponentState is the health of a component: on or off, a stable reason code, and a human-readable message.
type ComponentState = health.State

// Health returns the fields that the agent's own problems are derived from.
func (s *Status) Health() health.Report {
	limits := map[string]health.Limit{}
	for name, limit := range s.Limits {
		limits[name] = health.Limit{Warning: limit.Warning}
	}
	return health.Report{
		Problems: s.Problems, Components: s.Components, Failures: s.Failures,
		Source: health.Source{
			Synced: s.Source.Synced, Error: s.Source.Error, Warning: s.Source.Warning, PodWatch: s.Source.PodWatch,
		},
		Gate: s.Gate, Reason: s.Reason, Limits: limits,
		NodesLost: s.NodesLost, NodesNotReadyAnswering: s.NodesNotReadyAnswering,
	}
}

// Problem is something that is wrong: a stable code and a severity, with a human-readable cause and remedy.
type Problem = diagnosis.Problem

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

// Trouble returns the most important failure of Fingerpost itself in one line, or "" if there is none.
func (s *Status) Trouble() string {
	failures := diagnosis.Filter(s.Problems, func(p Problem) bool { return p.IsFailure() && !p.Kind().IsOfApplication })
	if len(failures) == 0 {
		return ""
	}
	return failures[0].Text() + ". Fix: " + failures[0].Advice()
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

// Failure is a feature that is enabled on the node but does not work, such as redirection or strict mode.
type Failure = health.Failure

// The values of [Status.Gate]. The agent serves no clients until the gate opens.
const (
	gateOpen   = health.GateOpen
	gateClosed = "closed"
)
