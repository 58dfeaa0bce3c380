// Package inspect has the commands that ask agents what they know, other than those about calls.
package inspect

import (
	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
)

// Commands returns the commands. plugin is set if the program runs as a plugin of kubectl: then the cluster
// is asked also where an agent runs.
func Commands(plugin bool) []*cobra.Command {
	return []*cobra.Command{
		newExplain(plugin),
		newOwners(plugin),
		newNodes(plugin),
		newPaths(plugin),
		newPeers(plugin),
		newProxies(plugin),
		newRecollect(plugin),
		agentclient.NewRequest(),
		newServices(plugin),
		newStatus(plugin),
		newTLS(plugin),
		newWait(plugin),
	}
}
