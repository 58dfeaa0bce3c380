package policy

import (
	"testing"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient/agenttest"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
)

func commands() []*cobra.Command {
	return []*cobra.Command{Command(&cli.Env{})}
}

func TestOutput(t *testing.T) {
	agenttest.CheckGolden(t, commands,
		"authz propose shop", "authz propose -n shop -o json",
		"authz propose shop --by service", "authz propose shop --by pod",
		"authz denials -n shop", "authz denials shop -o yaml", "authz denials shop --days 99",
		"authz denials", "authz denials shop -n bank",
		"authz enforce shop", "authz enforce -n shop --dry-run", "authz enforce shop --dry-run -o json",
	)
}
