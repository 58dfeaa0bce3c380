//go:build linux

package explain

import (
	"time"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

const (
	// podStartTime is how long a new pod may take to receive calls before its exclusion is a warning.
	podStartTime = 2 * time.Minute
	// restartTime is how long a new agent may take to catch up with the cluster, and its sidecars to reconnect.
	restartTime = 30 * time.Second
)

// isStartingOrStopping reports whether a pod may be excluded in the course of a healthy rollout or Job. A nil pod is one
// that an EndpointSlice lists before the agent has seen it, or after its deletion.
func isStartingOrStopping(r *kube.Record) bool {
	if r == nil {
		return true
	}
	isNew := time.Since(r.Created) < podStartTime
	isTerminating := r.State == nodecache.Draining || r.Reason == nodecache.ReasonTerminating
	return isNew || isTerminating || r.Reason == kube.ReasonSucceeded
}

// isDraining reports whether an endpoint's pod is terminating. Its EndpointSlice can lag behind the pod.
func (c *call) isDraining(ep resources.EndpointView) bool {
	if ep.State == nodecache.Draining.String() {
		return true
	}
	r := c.podOfEndpoint(&ep)
	return r != nil && r.IsTerminating()
}

// explainRestart returns why the caller may still use the configuration from the previous agent, which this agent does
// not know, or "" if it does not.
func (c *call) explainRestart() phrase {
	predatesAgent := c.caller != nil && c.caller.Created.Before(c.Started)
	if !predatesAgent || time.Since(c.Started) > restartTime || c.NotReady() != "" {
		return ""
	}
	usesTLS := c.caller.TLS != nodecache.TLSDisabled
	mayBeRedirected := c.Redirection != nil && (c.Redirection.RedirectsPod(c.From) || c.awaitsPrograms())
	// A sidecar with mTLS has reconnected once it has asked for its certificate.
	isConnected := len(c.clients) > 0 && (!usesTLS || c.Publisher.TLSCallers()[c.From] != "")
	switch {
	case !c.KnowsAllNames():
		return "the agent is still syncing after startup"
	case (usesTLS || mayBeRedirected) && !isConnected:
		return "the agent has just started, and the pod's sidecar has not reconnected yet"
	case c.isRedirectionPending():
		return "the agent has just started, and has not taken over the redirection of the pod's connections yet"
	}
	return ""
}

// withdrawPrediction makes the result of a trace unknown, and keeps its facts.
func (c *call) withdrawPrediction(why phrase) {
	c.set(result{problem: problem{
		why + "; meanwhile, a running sidecar uses its last configuration",
		do("retry in a few seconds"),
	}})
	c.partialFailure = partialFailure{}
	for i := range c.Facts {
		if short := &c.Facts[i].short; short.level == warning {
			short.as(info)
		}
	}
}

// isRedirectionPending reports whether the caller's sidecar is connected, and nothing but time keeps this agent from
// redirecting its pod.
func (c *call) isRedirectionPending() bool {
	if len(c.clients) == 0 || c.Redirection == nil || c.caller.HostNetwork {
		return false
	}
	client := &c.clients[len(c.clients)-1]
	node, err := resources.ParseClient(client.Node)
	if err != nil || !node.Redirect || client.Identity.Pod == "" {
		return false
	}
	if c.Redirection.DisabledReason() != "" {
		return c.awaitsPrograms()
	}
	listener := c.latestHolding(client.ID, resources.RedirectListenerIDs()[0])
	isRejected := listener.State == ads.Rejected || listener.State == ads.Suspect
	return !isRejected && c.explainNotRedirected(client, &node).cause != ""
}

// mayReconnect reports whether the caller can have a sidecar that has yet to connect to this new agent.
func (c *call) mayReconnect() bool {
	predatesAgent := c.caller != nil && c.caller.Created.Before(c.Started)
	return len(c.clients) == 0 && predatesAgent && time.Since(c.Started) <= restartTime
}

// awaitsPrograms reports whether the agent has yet to take over the eBPF programs, and so cannot know which pods they
// redirect.
func (c *call) awaitsPrograms() bool {
	reason := c.Health.Get(health.Redirect).Reason
	return reason == health.Starting || reason == health.OtherAgent
}

// expectIf lowers a warning to a plain row.
func (s *shortForm) expectIf(isExpected bool) *shortForm {
	if isExpected {
		s.level = info
	}
	return s
}

// lacksCounters reports whether a sum without recent calls may be the effect of an agent restart.
func (c *call) lacksCounters(sum *callstats.Sum) bool {
	if time.Since(c.Started) > restartTime {
		return false
	}
	reason := c.Health.Get(health.Calls).Reason
	awaitsFlush := c.caller.Created.Before(c.Started) && time.Since(c.Started) < 2*callstats.FlushInterval
	return reason == health.Starting || reason == health.OtherAgent || awaitsFlush || sum.Total > sum.TotalFailed
}
