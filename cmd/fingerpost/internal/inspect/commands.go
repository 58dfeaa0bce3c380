// Package inspect has the commands that ask agents what they know, other than those about calls.
package inspect

import (
	"net/url"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/adminapi"
)

var constructors []func(env *cli.Env) *cobra.Command

// register adds a command. Each file registers the command that it defines.
func register(newCommand func(env *cli.Env) *cobra.Command) {
	constructors = append(constructors, newCommand)
}

// Commands returns the commands.
func Commands(env *cli.Env) []*cobra.Command {
	commands := []*cobra.Command{agentclient.NewRequest()}
	for _, newCommand := range constructors {
		commands = append(commands, newCommand(env))
	}
	return commands
}

// show sends a request, prints the response as cli.Present does, and returns it.
func show[T any](
	cmd *cobra.Command, src *agentclient.Source, output *cli.Output, e *adminapi.Endpoint, query url.Values,
	table func(*cli.Table, T),
) (response T, err error) {
	body, err := src.Do(cmd.Context(), e, query)
	if err != nil {
		return response, err
	}
	return cli.Present(cmd.OutOrStdout(), output, body, table)
}
