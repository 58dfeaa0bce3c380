//go:build linux

package explain

import (
	"time"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/nodecache"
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

func isDraining(ep resources.EndpointView) bool { return ep.State == nodecache.Draining.String() }

// awaitsRestart reports whether the caller may still use the configuration from the previous agent, which this agent
// does not know. It then sets the cause, and leaves the result unknown.
func (c *call) awaitsRestart() bool {
	predatesAgent := c.caller != nil && c.caller.Created.Before(c.Started)
	if !predatesAgent || time.Since(c.Started) > restartTime || c.NotReady() != "" {
		return false
	}
	usesTLS := c.caller.TLS != nodecache.TLSDisabled
	isRedirected := c.Redirection != nil && c.Redirection.RedirectsPod(c.From)
	// A sidecar with mTLS has reconnected once it has asked for its certificate.
	isConnected := len(c.clients) > 0 && (!usesTLS || c.Publisher.TLSCallers()[c.From] != "")
	switch {
	case !c.KnowsAllNames():
		c.Cause = "the agent is still syncing after startup"
	case (usesTLS || isRedirected) && !isConnected:
		c.Cause = "the agent has just started, and the pod's sidecar has not reconnected yet"
	default:
		return false
	}
	c.Cause += "; meanwhile, a running sidecar uses its last configuration"
	c.Do = do("retry in a few seconds")
	return true
}

// expectIf lowers a warning to a plain row.
func (s *shortForm) expectIf(isExpected bool) *shortForm {
	if isExpected {
		s.level = info
	}
	return s
}
