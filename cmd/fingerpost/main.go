// Command fingerpost provides per-request gRPC load balancing on Kubernetes. One binary contains the node agent, the
// controller and the CLI, which also runs as the kubectl plugin kubectl-fingerpost.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"strconv"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/podexec"
)

// Exit codes, documented in docs/reference/cli.md.
const (
	exitFailed     = 1
	exitUsage      = 2
	exitIncomplete = 3
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	root := newRoot(filepath.Base(os.Args[0]))
	selectUpgradeHook(root)
	selectNodeCleanup(root, os.Args[1:])
	err := root.ExecuteContext(ctx)
	if err == nil {
		return
	}
	var u *agent.UsageError
	if !errors.Is(err, errSilent) {
		fmt.Fprintf(os.Stderr, "fingerpost: %s\n", cli.OneLine(err))
	}
	if errors.As(err, &u) {
		os.Exit(exitUsage)
	}
	if _, isIncomplete := errors.AsType[*incompleteError](err); isIncomplete {
		os.Exit(exitIncomplete)
	}
	var noAgent *podexec.NoAgentError
	if errors.As(err, &noAgent) {
		os.Exit(podexec.ExitNoAgent)
	}
	os.Exit(exitFailed)
}

// errSilent is returned by a command that has already reported its failure.
var errSilent = errors.New("failed")

const (
	// pluginName is the binary name that kubectl runs for "kubectl fingerpost".
	pluginName = "kubectl-fingerpost"
	// completionName is the binary name that kubectl runs to complete the plugin's arguments.
	completionName = "kubectl_complete-fingerpost"
)

// newRoot returns the command tree. name is the name that the binary was invoked as.
func newRoot(name string) *cobra.Command {
	name = strings.TrimSuffix(name, ".exe")
	isPlugin := name == pluginName || name == completionName
	var showVersion bool
	root := &cobra.Command{
		Use:   "fingerpost",
		Short: "Per-request gRPC load balancing for Kubernetes",
		Long: `Fingerpost provides per-request gRPC load balancing for Kubernetes, without a
full service mesh. An agent on each node discovers gRPC services by reflection
and configures that node's Envoy sidecars and proxyless gRPC clients over xDS.

Commands query the whole cluster when run as "kubectl fingerpost", or on a
machine that has a kubeconfig and no agent. Otherwise they query the local agent.

Flags can also be set with environment variables, such as FINGERPOST_LOG_LEVEL
for --log-level. Flags override environment variables.

Exit codes: 0 success, 1 failure, 2 usage error, 3 incomplete result of "check".`,
		SilenceErrors: true,
		SilenceUsage:  true,
		Args:          cobra.NoArgs,
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error {
			if err := cli.SetFromEnvironment(cmd.Flags()); err != nil {
				return err
			}
			return rejectRemovedVariables(cmd)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if showVersion {
				return printVersion(cmd, args)
			}
			return cmd.Help()
		},
	}
	if isPlugin {
		root.Annotations = map[string]string{cobra.CommandDisplayNameAnnotation: "kubectl fingerpost"}
	}
	if name == completionName {
		root.SetArgs(append([]string{cobra.ShellCompRequestCmd}, os.Args[1:]...))
	}
	// Cobra's built-in version flag uses text/template. Templates look up methods by name, which stops the linker from
	// dropping unused exported methods and makes the binary on every node much larger.
	root.Flags().BoolVarP(&showVersion, "version", "v", false, "print the version")
	_ = root.Flags().SetAnnotation("version", cli.OwnEnvironment, []string{""})
	root.SetFlagErrorFunc(cli.FlagError)
	addCommands(root, &cli.Env{Plugin: isPlugin})
	rejectUnknownShells(root)
	cli.CheckArgs(root)
	rejectUnknownTopics(root)
	if isPlugin {
		usePluginName(root)
	}
	return root
}

// exampleCommand matches the binary's name where an example invokes it.
var exampleCommand = regexp.MustCompile(`(?m)(^  |\| |\$\()fingerpost `)

// usePluginName rewrites the examples of cmd and its subcommands to invoke "kubectl fingerpost".
func usePluginName(cmd *cobra.Command) {
	cmd.Example = exampleCommand.ReplaceAllString(cmd.Example, "${1}kubectl fingerpost ")
	for _, c := range cmd.Commands() {
		usePluginName(c)
	}
}

// rejectUnknownTopics makes "help" for an unknown command a usage error. By default, cobra prints the help of the
// closest parent.
func rejectUnknownTopics(root *cobra.Command) {
	root.InitDefaultHelpCmd()
	for _, help := range root.Commands() {
		if help.Name() != "help" {
			continue
		}
		help.Run = nil
		help.RunE = func(_ *cobra.Command, topic []string) error {
			cmd, rest, err := root.Find(topic)
			if err != nil || len(rest) > 0 {
				if len(rest) == 0 {
					rest = topic
				}
				return cli.WithHelp(root, fmt.Errorf("unknown command %q%s",
					strings.Join(topic, " "), cli.SuggestCommand(cmd, rest[0])))
			}
			cmd.InitDefaultHelpFlag()
			return cmd.Help()
		}
	}
}

// rejectUnknownShells makes "completion" for an unknown shell a usage error. Cobra does not validate the arguments of a
// command that has no RunE.
func rejectUnknownShells(root *cobra.Command) {
	root.InitDefaultCompletionCmd()
	for _, completion := range root.Commands() {
		if completion.Name() == "completion" {
			completion.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
		}
	}
}

// applyMemoryLimit makes Go collect garbage more aggressively before the container reaches its MEMORY_LIMIT. The
// remaining 10% is for memory that the Go runtime does not manage.
func applyMemoryLimit() {
	limit, err := strconv.ParseInt(os.Getenv("MEMORY_LIMIT"), 10, 64)
	if err == nil && limit > 0 && os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(limit / 10 * 9)
	}
}
