package main

import (
	"slices"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/inspect"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/policy"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/traffic"
)

// commandGroups assigns the top-level commands to the sections of the root help. Cobra lists the rest (completion, help
// and version) as additional commands.
var commandGroups = []struct {
	title    string
	commands []string
}{
	{"Set up", []string{"bootstrap", "check", "demo", "inject", "test", "uninject", "uninstall", "wait"}},
	{"Observe", []string{"calls", "nodes", "proxies", "services", "status", "tap", "top", "ui"}},
	{"Secure", []string{"authz", "tls"}},
	{"Diagnose", []string{"diagnostics", "explain", "support-bundle"}},
	{"Components", []string{"agent", "controller", "mount-bpffs"}},
}

// addCommands adds all subcommands to root, including the hidden ones.
func addCommands(root *cobra.Command, env *cli.Env) {
	root.AddCommand(inspect.Commands(env)...)
	root.AddCommand(traffic.Commands(env)...)
	root.AddCommand(
		agentclient.NewRequest(),
		newAgent(),
		policy.Command(env),
		newBootstrap(),
		newCheck(),
		newController(),
		newDemo(),
		newDiagnostics(env),
		newHelmHook(),
		newInject(),
		newMountBPFFS(),
		newSupportBundle(),
		newTest(),
		newUninject(),
		newUninstall(),
		newVersion(),
	)
	for _, group := range commandGroups {
		root.AddGroup(&cobra.Group{ID: group.title, Title: group.title + ":"})
		for _, cmd := range root.Commands() {
			if slices.Contains(group.commands, cmd.Name()) {
				cmd.GroupID = group.title
			}
		}
	}

	// Compatibility scripts for v0.7.0 connect their client with "xds watch".
	topLevelXDS := newXDS()
	topLevelXDS.Hidden = true
	root.AddCommand(topLevelXDS)
}

func newDiagnostics(env *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "diagnostics",
		Short: "Inspect agent internals: discovery, peers, network paths and xDS",
		Example: `  # Check what was discovered for a workload, then discover it again
  fingerpost diagnostics owners -n shop deploy/cart
  fingerpost diagnostics rediscover -n shop deploy/cart`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(inspect.DiagnosticsCommands(env)...)
	cmd.AddCommand(newXDS())
	return cmd
}
