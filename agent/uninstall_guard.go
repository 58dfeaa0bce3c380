//go:build linux

package agent

import (
	"context"

	"github.com/fingerpost/fingerpost/agent/internal/lifecycle/uninstallguard"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

// guardUninstall makes helm uninstall fail while pods depend on the agents.
func (a *Agent) guardUninstall(ctx context.Context) {
	if a.config.PodName == "" { // the chart did not start this agent
		return
	}
	guard := uninstallguard.Guard{
		Namespace: a.config.LeaseNamespace,
		IsElected: a.writer.IsElected,
		Pod:       a.store.WithUID,
		Logger:    a.log,
	}
	config, err := a.config.restConfig()
	if err == nil {
		guard.API, err = kubeclient.New(config)
	}
	if err != nil {
		a.log.Warn("failed to start the uninstall check", "error", err)
		return
	}
	defer guard.API.Close()
	guard.Run(ctx)
}
