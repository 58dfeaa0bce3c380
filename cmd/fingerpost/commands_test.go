package main

import (
	"errors"
	"io"
	"slices"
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

func TestDeprecatedCommandsMatchTheirReplacements(t *testing.T) {
	flagNames := func(cmd *cobra.Command) (names []string) {
		cmd.Flags().VisitAll(func(f *pflag.Flag) { names = append(names, f.Name+"="+f.DefValue) })
		return names
	}
	for old, current := range map[string]string{
		"owners":    "diagnostics owners",
		"paths":     "diagnostics paths",
		"peers":     "diagnostics peers",
		"recollect": "diagnostics rediscover",
		"xds get":   "diagnostics xds get",
		"xds watch": "diagnostics xds watch",
	} {
		root := newRoot("fingerpost")
		oldCmd, _, _ := root.Find(strings.Fields(old))
		cmd, _, _ := root.Find(strings.Fields(current))
		if oldCmd.CommandPath() != "fingerpost "+old || cmd.CommandPath() != "fingerpost "+current {
			t.Errorf("%q or %q does not exist", old, current)
		}
		if oldCmd.Short != cmd.Short || !slices.Equal(flagNames(oldCmd), flagNames(cmd)) {
			t.Errorf("%q differs from %q", old, current)
		}
		if checkSpelling(strings.Fields(old)) == nil {
			t.Errorf("%q is not hidden", old)
		}
	}
}

func TestDeprecatedFlagsSetTheirReplacements(t *testing.T) {
	const conflict = "(usage error)"
	for _, test := range []struct {
		env, line, flag, want string
	}{
		{"", "check -n a", "agents-namespace", "a"},
		{"", "check --namespace a", "agents-namespace", "a"},
		{"", "check --node", "local", "true"},
		{"", "controller -n a", "namespace", "a"},
		{"", "inject --image a", "envoy-image", "a"},
		{"", "support-bundle -n a", "agents-namespace", "a"},
		{"", "support-bundle -f a", "output-file", "a"},
		{"", "support-bundle --file a", "output-file", "a"},
		{"", "test -n a", "test-namespace", "a"},
		{"", "test --image a", "test-image", "a"},
		{"", "top", "watch", "true"},
		{"", "uninstall --cluster", "agents-namespace", "fingerpost"},
		{"", "uninstall --cluster -n a", "agents-namespace", "a"},
		{"", "uninstall --cluster --image a", "cleanup-image", "a"},

		// The old variables still apply.
		{"NAMESPACE=a", "check", "agents-namespace", "a"},
		{"NAMESPACE=a", "controller", "namespace", "a"},
		{"NAMESPACE=a", "test", "test-namespace", "a"},
		{"NAMESPACE=a", "uninstall --cluster", "agents-namespace", "a"},
		{"NODE=true", "check", "local", "true"},
		{"IMAGE=a", "inject", "envoy-image", "a"},
		{"FILE=a", "support-bundle", "output-file", "a"},

		// New flags and commands ignore variables that mean something else.
		{"WATCH=false", "top", "watch", "true"},
		{"NAMESPACE=a", "uninstall cluster", "agents-namespace", "fingerpost"},
		{"IMAGE=a", "uninstall cluster", "cleanup-image", ""},
		{"AGENTS_NAMESPACE=a", "test", "test-namespace", "fingerpost-test"},
		{"N=a", "controller", "namespace", ""},

		// Either spelling on the command line overrides the environment.
		{"NAMESPACE=a", "check --agents-namespace b", "agents-namespace", "b"},
		{"AGENTS_NAMESPACE=a", "check -n b", "agents-namespace", "b"},
		{"NAMESPACE=a", "controller -n b", "namespace", "b"},

		// Both spellings in the same place must agree.
		{"", "check -n a --agents-namespace a", "agents-namespace", "a"},
		{"", "check -n a --agents-namespace b", "", conflict},
		{"", "check --node --local=false", "", conflict},
		{"", "test -n a --image b --test-image c", "", conflict},
		{"IMAGE=a ENVOY_IMAGE=b", "inject", "", conflict},
	} {
		t.Run(test.env+" "+test.line, func(t *testing.T) {
			for variable := range strings.FieldsSeq(test.env) {
				name, value, _ := strings.Cut(variable, "=")
				t.Setenv("FINGERPOST_"+name, value)
			}
			cmd, err := parse(t, strings.Fields(test.line)...)
			switch {
			case test.want == conflict:
				if !isUsageError(err) || !strings.Contains(err.Error(), "conflicts with") {
					t.Errorf("got %v, want a usage error about the conflict", err)
				}
			case err != nil:
				t.Error(err)
			case cmd.Flag(test.flag).Value.String() != test.want:
				t.Errorf("--%s is %q, want %q", test.flag, cmd.Flag(test.flag).Value, test.want)
			}
		})
	}
}

func TestMisspelledDeprecatedCommandSuggestsItsReplacement(t *testing.T) {
	_, err := runCommand(t.Context(), "owner")
	if !isUsageError(err) || !strings.Contains(err.Error(), "did you mean diagnostics owners?") {
		t.Errorf("got %v", err)
	}
}

func TestPluginNameOnWindows(t *testing.T) {
	if got := newRoot("kubectl-fingerpost.exe").CommandPath(); got != "kubectl fingerpost" {
		t.Errorf("the command is %q, want kubectl fingerpost", got)
	}
}
