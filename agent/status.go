package agent

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/explain"
	"github.com/fingerpost/fingerpost/agent/internal/parts"
	"github.com/fingerpost/fingerpost/agent/internal/podrelay"
	"github.com/fingerpost/fingerpost/agent/internal/tlsstatus"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/internal/format"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/nodecache"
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

// Status returns the state of the agent and its parts.
func (a *Agent) Status() Status {
	src, counts, clients := a.source.Status(), a.directory.Counts(), a.explainer.Proxies()
	s := Status{
		Node:     a.config.nodeName(),
		Version:  a.config.Version,
		Source:   Source{Kind: src.Kind, Synced: src.Synced, StaleSeconds: int64(src.StaleSeconds), Error: src.Error, Warning: src.Warning},
		Owners:   map[string]int{},
		Pods:     counts.Pods[nodecache.Serving] + counts.Pods[nodecache.Draining],
		Proxies:  len(clients),
		Parts:    a.parts.All(),
		Failures: a.failures(),
	}
	if s.Failures == nil && health.Reported(nil, s.Parts) != nil {
		// A part is off, but nothing needs it. Without a list, readers would derive a failure as for an older agent.
		s.Failures = []Failure{}
	}
	s.Gate, s.Reason = a.readinessState()
	s.Parts[parts.Sockets], s.Parts["routes"], s.Parts[parts.Calls] = a.handover.State(), src.Routes, a.calls.State()
	s.Parts["peers"], s.Parts["descriptors"], s.Parts["locality"] = a.peering.State(), a.descriptorsState(), a.localityState()
	s.Parts["nodes"], s.Parts["tls"] = a.peering.NodesState(), a.tlsStatus().State()
	s.Parts["authorization"] = src.Policies
	if src.Kind == "kube" {
		s.Parts["scale"] = a.scaleState(src)
		if role := src.PodWatch.Role; role != string(podrelay.RoleAll) {
			s.Source.PodWatch = role
		}
	}
	for k, n := range counts.Owners {
		s.Owners[k.String()] = n
	}
	for _, c := range clients {
		for _, t := range c.Types {
			if t.Nack != nil {
				s.Nacks++
			}
			s.Withheld += len(t.Withheld) + t.Suspects
		}
		if c.State != "" {
			s.Slow++
		}
		if len(c.Warnings) > 0 {
			s.Limited++
		}
	}
	s.Limits, _ = schedule.Settings(a.config.Limits, os.LookupEnv) // newAgent has checked them
	s.countIdle(clients)
	nodes := a.nodes.Summary()
	s.NodesLost, s.NodesNotReadyAnswering = nodes.Lost, nodes.Held
	return s
}

func (a *Agent) tlsStatus() tlsstatus.Sources {
	return tlsstatus.Sources{Store: a.store, Issuer: a.certificates, Strict: a.strict, Redirection: a.redirection, Calls: a.calls, Parts: a.parts}
}

// localityState returns the state of part locality.
func (a *Agent) localityState() string {
	switch requested, placed := a.compiler.Locality(); {
	case !requested:
		return "off: --locality even, and no pod asks for another"
	case !placed:
		return fmt.Sprintf("on: the zone of node %q is not known, so zone means even, and node prefers only pods of the same node", a.config.nodeName())
	}
	return "on"
}

// Up to these numbers each agent can watch the whole cluster; see docs/internals/scale.md.
const (
	maxAgents = 1000
	maxPods   = 50000
)

// scaleState returns the state of part scale: how the agent gets the pods of other nodes.
func (a *Agent) scaleState(src kube.Status) string {
	agents, watch := a.peering.Agents(), src.PodWatch
	size := fmt.Sprintf("%s and %s", format.Plural(agents, "agent"), format.Plural(src.Pods, "pod"))
	switch role := podrelay.Role(watch.Role); {
	case role == podrelay.RoleFallback:
		return fmt.Sprintf("off: fallback: this agent watches all pods itself; %s: %s", podrelay.Advice, cmp.Or(watch.Error, "its relays have just returned"))
	case role != podrelay.RoleAll && watch.Error != "":
		return "on: lean watch, not up to date: " + watch.Error
	case role == podrelay.RoleRelay:
		return fmt.Sprintf("on: %s; relay: this agent watches all pods and relays them to %s", size, format.Plural(watch.Streams, "agent"))
	case role == podrelay.RoleLean && len(watch.Relays) < 2:
		return "on: lean watch: this agent waits for relays"
	case role == podrelay.RoleLean:
		return fmt.Sprintf("on: %s; lean watch: pods of other nodes come from the agents of %s", size, strings.Join(watch.Relays, ", "))
	case a.whyNotLean != nil && (agents > maxAgents || src.Pods > maxPods || a.config.PodWatch == "lean"):
		return fmt.Sprintf("on: %s; each agent watches all pods, which loads the API server; there is no lean watch since %v", size, a.whyNotLean)
	case src.Pods > maxPods:
		return fmt.Sprintf("on: %s; each agent watches all pods, which loads the API server; see --pod-watch lean", size)
	}
	return fmt.Sprintf("on: %s; each agent watches all pods", size)
}
