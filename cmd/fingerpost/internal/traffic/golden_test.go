package traffic

import (
	"os"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient/agenttest"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
)

func TestMain(m *testing.M) {
	time.Local = time.UTC // tap prints local times
	os.Exit(m.Run())
}

func TestOutput(t *testing.T) {
	agenttest.CheckGolden(t, func() []*cobra.Command { return Commands(&cli.Env{}) },
		"calls", "calls -n shop -o wide", "calls -n bank -o json", "calls -o dot", "calls crat", "calls -n empty",
		"calls --unused", "calls --unused -n shop -o json",
		"top", "top --by method --sort calls", "top --by revision -n shop -o wide", "top cart -o yaml",
		"tap --failed --since 1m", "tap -n shop deploy/cart --since 1m -o json", "tap -n shop crat",
	)
}
