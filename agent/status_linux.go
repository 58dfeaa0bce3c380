package agent

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"strings"

	"github.com/fingerpost/fingerpost/agent/internal/kernel"
	"github.com/fingerpost/fingerpost/agent/internal/mtls/tlsstatus"
	"github.com/fingerpost/fingerpost/agent/internal/podrelay"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Status returns the state of the agent and its components.
func (a *Agent) Status() Status {
	clients := a.explainer.Proxies()
	failures := a.features.Failures(a.server.Clients())
	s := a.ownStatus(failures)
	s.Proxies = len(clients)
	s.Unbalanced = a.features.Bypasses.Unbalanced()
	s.Parts = map[string]string{}
	for name, state := range s.Components {
		s.Parts[name] = state.String()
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
	s.countIdle(clients)
	s.Problems = a.collectProblems(&s, clients, failures)
	return s
}

// ownStatus returns the fields of [Agent.Status] that the agent's own problems are derived from.
func (a *Agent) ownStatus(failures []kernel.Failure) Status {
	src, counts := a.source.Status(), a.directory.Counts()
	s := Status{
		Node:       a.config.nodeName(),
		Version:    a.config.Version,
		Source:     Source{Kind: src.Kind, Synced: src.Synced, StaleSeconds: int64(src.StaleSeconds), Error: src.Error, Warning: src.Warning},
		Owners:     map[string]int{},
		Pods:       counts.Pods[nodecache.Serving] + counts.Pods[nodecache.Draining],
		Components: a.componentStates(src),
	}
	s.Gate, s.Reason = a.readinessState()
	for _, f := range failures {
		s.Failures = append(s.Failures, f.Failure)
	}
	if role := src.PodWatch.Role; role != string(podrelay.RoleAll) {
		s.Source.PodWatch = role
	}
	for k, n := range counts.Owners {
		s.Owners[k.String()] = n
	}
	s.Limits, _ = schedule.Settings(a.config.Limits, os.LookupEnv) // validated by newAgent
	nodes := a.nodes.Summary()
	s.NodesLost, s.NodesNotReadyAnswering = nodes.Lost, nodes.Held
	return s
}

// componentStates returns the states that components have set, and those that are computed on demand.
func (a *Agent) componentStates(src kube.Status) map[string]health.State {
	states := a.health.All()
	maps.Copy(states, map[string]health.State{
		health.Calls:    a.calls.State(),
		health.Sockets:  a.handover.State(),
		"authorization": src.PoliciesState,
		"descriptors":   a.descriptorsState(),
		health.Locality: a.localityState(),
		"nodes":         a.peering.NodesState(),
		"peers":         a.peering.State(),
		"routes":        src.RoutesState,
		"tls":           a.tlsStatus().State(),
	})
	if src.Kind == "kube" {
		states[health.Scale] = a.scaleState(src)
	}
	a.addSizingState(states)
	return states
}

func (a *Agent) tlsStatus() tlsstatus.Sources {
	return tlsstatus.Sources{
		Store: a.store, Directory: a.directory, Issuer: a.certificates, Strict: a.strict, Redirection: a.redirection,
		Paths: a.paths, Calls: a.calls, Health: a.health, HeldPods: a.publisher.HeldPods, Clients: a.server.Clients,
		Tunnels: a.features.Tunnels, Specs: a.podSpecs, Drops: a.strictDrops,
	}
}

// localityState returns the state of topology-aware routing.
func (a *Agent) localityState() health.State {
	switch requested, placed := a.compiler.Locality(); {
	case !requested:
		return health.Off(health.Disabled, "--locality is even, and no pod overrides it")
	case !placed:
		return health.On(health.Degraded, fmt.Sprintf("the zone of node %q is unknown, so locality auto or zone behaves like even, and locality node only prefers pods on the same node", a.config.nodeName()))
	}
	return health.OK
}

// The largest cluster in which every agent can watch all pods; see docs/internals/scalability.md.
const (
	maxAgents = 1000
	maxPods   = 50000
)

// scaleState returns the state of the scale component, which shows how the agent watches pods on other nodes.
func (a *Agent) scaleState(src kube.Status) health.State {
	agents, watch := a.peering.Agents(), src.PodWatch
	size := fmt.Sprintf("%s and %s", format.Plural(agents, "agent"), format.Plural(src.Pods, "pod"))
	switch role := podrelay.Role(watch.Role); {
	case role == podrelay.RoleFallback:
		return health.Off(health.Fallback, fmt.Sprintf("fallback: this agent watches all pods itself; %s: %s", podrelay.Advice, cmp.Or(watch.Error, "its relays have just recovered")))
	case role != podrelay.RoleAll && watch.Error != "":
		return health.On(health.Degraded, "relayed pod watch is stale: "+watch.Error)
	case role == podrelay.RoleRelay:
		return health.On("", fmt.Sprintf("%s; relay: this agent watches all pods and relays them to %s", size, format.Plural(watch.Streams, "agent")))
	case role == podrelay.RoleLean && len(watch.Relays) < 2:
		return health.On(health.Starting, "relayed pod watch: waiting for relays")
	case role == podrelay.RoleLean:
		return health.On("", fmt.Sprintf("%s; relayed pod watch: pods on other nodes come from the agents on %s", size, strings.Join(watch.Relays, ", ")))
	case a.whyNotLean != nil && (agents > maxAgents || src.Pods > maxPods || a.config.PodWatch == "lean"):
		return health.On(health.Degraded, fmt.Sprintf("%s; each agent watches all pods, which loads the API server; the relayed pod watch is off because %v", size, a.whyNotLean))
	case src.Pods > maxPods:
		return health.On(health.Degraded, fmt.Sprintf("%s; each agent watches all pods, which loads the API server; see --pod-watch lean", size))
	}
	return health.On("", fmt.Sprintf("%s; each agent watches all pods", size))
}
