package inspect

import (
	"net/url"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/adminapi"
)

// show sends a request, prints the response, and returns it.
func show[T any](
	cmd *cobra.Command, src *agentclient.Source, output *cli.Output, e *adminapi.Endpoint, query url.Values,
	table func(*cli.Table, T),
) (T, error) {
	response, err := adminapi.Get[adminapi.Raw[T]](cmd.Context(), src, e, query)
	if err == nil {
		err = present(cmd, output, response, table)
	}
	return response.Value, err
}

// present prints a response as JSON or YAML, including unknown fields, or as the table that the function writes.
func present[T any](cmd *cobra.Command, output *cli.Output, response adminapi.Raw[T], table func(*cli.Table, T)) error {
	if !output.IsTable() {
		return output.PrintBody(cmd.OutOrStdout(), response.JSON)
	}
	w := cli.NewTable(cmd.OutOrStdout())
	table(w, response.Value)
	return w.Flush()
}
