package health

import (
	"cmp"

	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

// AgentProblems returns the problems of the agent and its node, in no particular order.
func (r Report) AgentProblems() []diagnosis.Problem {
	var all []diagnosis.Problem
	raise := func(p diagnosis.Problem) { all = append(all, p) }
	switch {
	case !r.Source.Synced:
		raise(diagnosis.SourceNotSynced.Raise("cache not synced").Quoting(r.Source.Error))
	case r.Source.Error != "":
		raise(diagnosis.SourceStale.Raise("the source is stale").Quoting(r.Source.Error))
	case r.Source.PodWatch == string(Fallback):
		raise(diagnosis.RelaysUnavailable.Raise("no relays are available, so the agent watches all pods itself"))
	}
	if r.Source.Synced && r.Gate != GateOpen {
		raise(diagnosis.AgentNotReady.Raise("the agent is not ready").Quoting(r.Reason))
	}
	if r.Source.Warning != "" {
		raise(diagnosis.SourceSuspect.Raise("%s", r.Source.Warning))
	}
	hasFailed := map[string]bool{}
	for _, f := range r.Failures {
		hasFailed[string(f.Feature)] = f.Feature != Authorization // its component describes the policies
		raise(f.Problem())
	}
	for name, state := range r.Components {
		p, isProblem := diagnoseComponent(name, state)
		isEffect := name == Strict && r.State(Redirect).IsOff()
		if isProblem && !hasFailed[name] && !isEffect {
			raise(p.In(name))
		}
	}
	for _, node := range r.NodesLost {
		raise(diagnosis.NodeUnreachable.Raise("node %s is unreachable; calls are routed to other nodes", node))
	}
	for _, node := range r.NodesNotReadyAnswering {
		raise(diagnosis.NodeNotReady.Raise("node %s is NotReady but reachable, so it keeps receiving calls", node))
	}
	for name, limit := range r.Limits {
		if limit.Warning != "" {
			raise(diagnosis.LimitIgnored.Raise("%s is off: %s", name, limit.Warning))
		}
	}
	return all
}

// Effects describes what happens while a component is off, if that is not obvious.
var Effects = map[string]string{
	Identity:   "the agent trusts the pod name that a client sends",
	Priority:   "sidecars get only their CPU request on a busy node",
	Redirect:   "sidecars receive only calls to 127.0.0.1:15001",
	Strict:     "new strict pods will not become ready",
	TLSClients: "pods in namespaces that enforce Pod Security cannot reach their agent",
}

// diagnoseComponent returns the problem that a component's state amounts to, if any.
func diagnoseComponent(name string, s State) (p diagnosis.Problem, isProblem bool) {
	if name == Sockets && s.IsOff() {
		return diagnosis.SocketsUnavailable.Raise("sockets are off").Quoting(s.Message), true
	}
	switch s.Reason {
	case Disabled, NotInstalled, TooFewAgents, OtherAgent, Dependency: // follows from the cluster's setup
		return p, false
	case Fallback: // raised for the source
		return p, false
	case Starting:
		return diagnosis.ComponentStarting.Raise("%s is starting", name).Quoting(s.Message), s.IsOff()
	case Degraded:
		switch name {
		case Sizing: // raised for each pod
			return p, false
		case Locality:
			return diagnosis.ZoneUnknown.Raise("%s", s.Message), true
		}
		return diagnosis.ComponentDegraded.Raise("%s is degraded", name).Quoting(s.Message), true
	}
	detail := name + " is off"
	if effect := Effects[name]; effect != "" {
		detail += ", so " + effect
	}
	return diagnosis.ComponentOff.Raise("%s", detail).Quoting(s.Message), s.IsOff()
}

var failureKinds = map[Feature]*diagnosis.Kind{
	Identity:      diagnosis.IdentityFailed,
	Redirect:      diagnosis.RedirectionFailed,
	Strict:        diagnosis.StrictModeFailed,
	Authorization: diagnosis.TunnelNotClosed,
}

// Problem returns the failure as a problem without subjects.
func (f Failure) Problem() diagnosis.Problem {
	kind := cmp.Or(failureKinds[f.Feature], diagnosis.RedirectionFailed)
	return kind.Raise("%s does not work", f.Feature.Title()).Quoting(f.Message).Advising(f.Fix).In(string(f.Feature))
}
