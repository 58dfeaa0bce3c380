package main

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/fingerpost/fingerpost/agent"
)

// visibleCommands returns the commands below parent that help lists, depth first, except those that cobra provides.
func visibleCommands(parent *cobra.Command) []*cobra.Command {
	var all []*cobra.Command
	for _, cmd := range parent.Commands() {
		if !cmd.Hidden && cmd.Name() != "help" && cmd.Name() != "completion" {
			all = append(append(all, cmd), visibleCommands(cmd)...)
		}
	}
	return all
}

func isUsageError(err error) bool {
	_, ok := errors.AsType[*agent.UsageError](err)
	return ok
}

// parse executes a command line up to, but not including, the command's RunE. It returns the selected command.
func parse(t *testing.T, args ...string) (*cobra.Command, error) {
	t.Helper()
	root := newRoot("fingerpost")
	root.SetOut(io.Discard)
	root.SetErr(io.Discard)
	root.SetArgs(args)
	cmd, _, err := root.Find(args)
	if err != nil {
		return nil, err
	}
	cmd.RunE = func(*cobra.Command, []string) error { return nil }
	return cmd, root.ExecuteContext(t.Context())
}

func TestEveryTopLevelCommandHasAGroup(t *testing.T) {
	root := newRoot("fingerpost")
	for _, cmd := range visibleCommands(root) {
		if cmd.Parent() == root && cmd.GroupID == "" && cmd.Name() != "version" {
			t.Errorf("%s is not in commandGroups", cmd.CommandPath())
		}
	}
	for _, group := range commandGroups {
		for _, name := range group.commands {
			if cmd, _, err := root.Find([]string{name}); err != nil || cmd.GroupID != group.title {
				t.Errorf("group %q lists %s, which does not exist or is in another group", group.title, name)
			}
		}
	}
}

func TestEveryCommandHasValidExamples(t *testing.T) {
	for _, name := range []string{"fingerpost", pluginName} {
		for _, cmd := range visibleCommands(newRoot(name)) {
			t.Run(cmd.CommandPath(), func(t *testing.T) {
				path := strings.TrimPrefix(cmd.CommandPath(), "kubectl ") + " "
				showsItself := false
				for line := range strings.Lines(cmd.Example) {
					for _, args := range invocations(line) {
						invoked, err := parse(t, args...)
						if err = errors.Join(err, checkSpelling(args)); err != nil {
							t.Fatalf("example %q: %v", line, err)
						}
						showsItself = showsItself || strings.HasPrefix(invoked.CommandPath()+" ", path)
					}
					if name == pluginName && exampleCommand.MatchString(line) {
						t.Errorf("example %q does not use kubectl", line)
					}
				}
				if !showsItself {
					t.Error("no example uses this command")
				}
			})
		}
	}
}

func TestShorthandNAlwaysSelectsTheNamespaceToShow(t *testing.T) {
	for _, cmd := range visibleCommands(newRoot("fingerpost")) {
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if f.Shorthand == "n" && !f.Hidden && !strings.HasPrefix(f.Usage, "`namespace` to show") {
				t.Errorf("%s: -n is %q", cmd.CommandPath(), f.Usage)
			}
		})
	}
}

func TestCommandWithoutItsParentIsSuggested(t *testing.T) {
	for _, name := range []string{"owners", "paths", "peers", "rediscover"} {
		_, err := runCommand(t.Context(), name, "-o", "json")
		if !isUsageError(err) || !strings.Contains(err.Error(), "did you mean diagnostics "+name+"?") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestPluginNameOnWindows(t *testing.T) {
	if got := newRoot("kubectl-fingerpost.exe").CommandPath(); got != "kubectl fingerpost" {
		t.Errorf("the command is %q, want kubectl fingerpost", got)
	}
}
