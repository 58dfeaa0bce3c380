package policy

import (
	"testing"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient/agenttest"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
)

func TestOutput(t *testing.T) {
	agenttest.CheckGolden(t, func() []*cobra.Command { return []*cobra.Command{Command(&cli.Env{})} },
		"policy propose shop", "policy propose shop -o json",
		"policy shadow shop", "policy shadow shop -o yaml", "policy shadow shop --days 99",
		"policy enforce shop", "policy enforce shop --dry-run", "policy enforce shop --dry-run -o json",
	)
}
