package cli

import (
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/suggest"
)

// UsageError returns an error for which fingerpost exits with code 2.
func UsageError(format string, args ...any) error {
	return &agent.UsageError{Err: fmt.Errorf(format, args...)}
}

// OwnEnvironment marks a flag whose environment variable the command reads itself.
const OwnEnvironment = "fingerpost/own-environment"

// fromEnvironment marks a flag that [SetFromEnvironment] has set.
const fromEnvironment = "fingerpost/from-environment"

// OnCommandLine reports whether a flag was specified on the command line, rather than by its environment variable.
func OnCommandLine(cmd *cobra.Command, flag string) bool {
	f := cmd.Flags().Lookup(flag)
	return f != nil && f.Changed && f.Annotations[fromEnvironment] == nil
}

// SetFromEnvironment sets each flag that is not on the command line from its environment variable.
func SetFromEnvironment(flags *pflag.FlagSet) error {
	var first error
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Changed || f.Name == "help" || f.Annotations[OwnEnvironment] != nil || first != nil {
			return
		}
		name := variableOf(f.Name)
		value, ok := os.LookupEnv(name)
		if !ok {
			return
		}
		_ = flags.SetAnnotation(f.Name, fromEnvironment, []string{name})
		if err := flags.Set(f.Name, value); err != nil {
			first = UsageError("%s=%q: %s", name, value, allowedValues(f, err))
		}
	})
	return first
}

// allowedValues says what values a flag takes, or else returns the parser's error.
func allowedValues(f *pflag.Flag, err error) string {
	switch f.Value.Type() {
	case "bool":
		return "say true or false"
	case "duration":
		return "say a duration such as 30s or 2m"
	case "int":
		return "say a whole number"
	}
	return err.Error()
}

// FlagError returns a usage error for a flag that cannot be parsed, or that does not exist.
func FlagError(cmd *cobra.Command, err error) error {
	var invalid *pflag.InvalidValueError
	var unknown *pflag.NotExistError
	if args := cmd.Flags().Args(); cmd.HasAvailableSubCommands() && len(args) > 0 { // the flag is of the command that was meant
		return UsageError("unknown command %q for %q%s; see %[2]s --help", args[0], cmd.CommandPath(), MeantCommand(cmd, args[0]))
	}
	switch {
	case errors.As(err, &invalid):
		err = fmt.Errorf("--%s %q: %s", invalid.GetFlag().Name, invalid.GetValue(), allowedValues(invalid.GetFlag(), invalid.Unwrap()))
	case errors.As(err, &unknown):
		var names []string
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if !f.Hidden {
				names = append(names, "--"+f.Name)
			}
		})
		err = fmt.Errorf("%w%s", err, suggest.DidYouMean("--"+unknown.GetSpecifiedName(), names))
	}
	return UsageError("%w; see %s --help", err, cmd.CommandPath())
}

// CheckArgs makes invalid arguments a usage error in a command and all below it. For an unknown command it
// names the one that was most likely meant.
func CheckArgs(cmd *cobra.Command) {
	if check := cmd.Args; check != nil {
		cmd.Args = func(cmd *cobra.Command, args []string) error {
			err := check(cmd, args)
			if err == nil {
				return nil
			}
			if cmd.HasAvailableSubCommands() && len(args) > 0 {
				err = fmt.Errorf("%w%s", err, MeantCommand(cmd, args[0]))
			}
			return UsageError("%w; see %s --help", err, cmd.CommandPath())
		}
	}
	for _, sub := range cmd.Commands() {
		CheckArgs(sub)
	}
}

// MeantCommand returns "; did you mean COMMAND?" for a misspelt one, or "".
func MeantCommand(of *cobra.Command, name string) string {
	var names []string
	for _, sub := range of.Commands() {
		if sub.IsAvailableCommand() {
			names = append(names, sub.Name())
		}
	}
	return suggest.DidYouMean(name, names)
}

// Complete has the shell complete the values of a flag.
func Complete(cmd *cobra.Command, flag string, values ...string) {
	_ = cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp))
}
