// Package inspect has the commands that ask agents what they know, other than those about calls.
package inspect

import (
	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
)

var constructors []func(plugin bool) *cobra.Command

// register adds a command. Each file registers the command that it defines.
func register(newCommand func(plugin bool) *cobra.Command) {
	constructors = append(constructors, newCommand)
}

// Commands returns the commands. plugin is set if the program runs as a plugin of kubectl: then the cluster
// is asked also where an agent runs.
func Commands(plugin bool) []*cobra.Command {
	commands := []*cobra.Command{agentclient.NewRequest()}
	for _, newCommand := range constructors {
		commands = append(commands, newCommand(plugin))
	}
	return commands
}
