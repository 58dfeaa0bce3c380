//go:build linux

package agent

import (
	"github.com/fingerpost/fingerpost/agent/internal/problems/outages"
	"github.com/fingerpost/fingerpost/agent/report"
	"github.com/fingerpost/fingerpost/nodecache"
)

// newOutages wires up the monitor of the failures that no sidecar reports. The explainer must already exist.
func (a *Agent) newOutages() *outages.Monitor {
	m := outages.New(outages.Options{
		Explainer:   a.explainer,
		Calls:       a.calls,
		Redirection: a.redirection,
		Clients:     a.server.Clients,
		Warn: func(pod *nodecache.Pod, p Problem) {
			if a.writer != nil {
				a.writer.Say(report.PodWarning(pod, p.Kind().Event, p.Headline+": "+p.Cause()+". Fix: "+p.Advice()))
			}
		},
	})
	a.registry.MustRegister(m)
	return m
}
