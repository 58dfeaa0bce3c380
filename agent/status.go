package agent

import (
	"fmt"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/explain"
	"github.com/fingerpost/fingerpost/agent/internal/parts"
	"github.com/fingerpost/fingerpost/agent/internal/podrelay"
	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/internal/health"
)

// Status is the answer to /status.
type Status struct {
	Node    string `json:"node"`
	Version string `json:"version"`
	Source  Source `json:"source"`
	// Gate is open if clients get answers, else closed. Reason says why it is closed, or which
	// owners are not known yet.
	Gate   string         `json:"gate"`
	Reason string         `json:"reason"`
	Owners map[string]int `json:"owners"` // by knowledge
	Pods   int            `json:"pods"`   // serving and draining
	// Proxies counts the connected clients. Nacks counts the types that clients rejected last.
	Proxies int `json:"proxies"`
	Nacks   int `json:"nacks"`
	// Withheld counts resources that are not sent to clients which rejected them. Slow counts
	// clients that do not read or acknowledge.
	Withheld int `json:"withheld,omitempty"`
	Slow     int `json:"slow,omitempty"`
	// Limited counts clients with warnings; see fingerpost proxies.
	Limited int `json:"limited,omitempty"`
	// Idle counts sidecars that get no calls. IdleReason is the reason that most of them have.
	Idle       int    `json:"idle,omitempty"`
	IdleReason string `json:"idle_reason,omitempty"`
	// NodesLost do not answer the agents of other nodes. NodesNotReadyAnswering do, though
	// Kubernetes calls them NotReady. See fingerpost nodes.
	NodesLost              []string `json:"nodes_lost,omitempty"`
	NodesNotReadyAnswering []string `json:"nodes_not_ready_answering,omitempty"`
	// Parts has the state of each part: "on", "on: detail" or "off: reason".
	Parts map[string]string `json:"parts"`
	// Failures are the features that are enabled but do not work. It is nil if there are none, and for agents of
	// v0.2.0 and earlier.
	Failures []Failure `json:"failures,omitzero"`
	// Limits bound the agent's own work. The keys are names of flags.
	Limits map[string]schedule.Setting `json:"limits,omitempty"`
}

// Source is the state of the source of pods.
type Source struct {
	Kind   string `json:"kind"` // kube or file
	Synced bool   `json:"synced"`
	// StaleSeconds is the time since the source failed; 0 if it works.
	StaleSeconds int64  `json:"stale_seconds"`
	Error        string `json:"error"`
	// Warning names a likely mistake, such as a file without pods.
	Warning string `json:"warning,omitempty"`
	// PodWatch is the role in a lean watch: relay, lean or fallback. It is empty if every agent watches all pods.
	PodWatch string `json:"pod_watch,omitempty"`
}

// Trouble returns the most important problem in one line; empty if there is none.
func (s *Status) Trouble() string {
	failures := health.Reported(s.Failures, s.Parts)
	switch {
	case !s.Source.Synced:
		return "the source is not synced: " + s.Source.Error
	case s.Gate != gateOpen:
		return "the agent is not ready: " + s.Reason
	case strings.HasPrefix(s.Parts[parts.Sockets], "off: "):
		return "sockets are " + s.Parts[parts.Sockets]
	case len(failures) > 0:
		return failures[0].String()
	case s.Source.Error != "":
		return fmt.Sprintf("the source is stale for %s: %s", time.Duration(s.Source.StaleSeconds)*time.Second, s.Source.Error)
	case s.Nacks > 0:
		return fmt.Sprintf("%d rejected by clients; see fingerpost proxies", s.Nacks)
	case s.Source.PodWatch == string(podrelay.RoleFallback):
		return "the agent has no relays and watches all pods itself; " + podrelay.Advice
	}
	return ""
}

// countIdle counts the sidecars that get no calls, and finds the reason that most of them have.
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

// Readiness is the answer to /ready.
type Readiness struct {
	Ready bool `json:"ready"`
	// Reason says why the agent is not ready, or which owners are not known yet.
	Reason string `json:"reason"`
}
