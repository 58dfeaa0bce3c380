//go:build linux

package explain

import "github.com/fingerpost/fingerpost/internal/health"

// explainHandover returns why the agent cannot trace the connections of the calling pod while it stops or hands
// over, or "" otherwise. The eBPF programs that it has released keep redirecting.
func (c *call) explainHandover() phrase {
	if c.From == "" || c.proxyless || c.Redirection == nil {
		return ""
	}
	hasReleased := c.Redirection.DisabledReason() != "" && c.Health.Get(health.Redirect).State == health.StateOn
	if !hasReleased {
		return ""
	}
	return "the agent is being replaced, and no longer controls the redirection of the pod's connections"
}
