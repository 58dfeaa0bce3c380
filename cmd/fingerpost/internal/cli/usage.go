package cli

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/text/suggest"
)

// UsageError returns an error that makes fingerpost exit with code 2.
func UsageError(format string, args ...any) error {
	return &agent.UsageError{Err: fmt.Errorf(format, args...)}
}

// WithHelp returns err as a usage error that refers to the help of cmd.
func WithHelp(cmd *cobra.Command, err error) error {
	if strings.HasSuffix(err.Error(), "?") {
		return UsageError("%w See %s --help", err, cmd.CommandPath())
	}
	return UsageError("%w; see %s --help", err, cmd.CommandPath())
}

// OwnEnvironment is a flag annotation that makes [SetFromEnvironment] skip the flag. The command either reads the
// variable itself or ignores it.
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
			first = UsageError("invalid %s=%q: %s", name, value, allowedValues(f, err))
		}
	})
	return first
}

// allowedValues describes the values that a flag accepts, falling back to the parser's error.
func allowedValues(f *pflag.Flag, err error) string {
	switch f.Value.Type() {
	case "bool":
		return "must be true or false"
	case "duration":
		return "must be a duration such as 30s or 2m"
	case "int":
		return "must be an integer"
	}
	return err.Error()
}

// FlagError returns a usage error for an invalid or unknown flag.
func FlagError(cmd *cobra.Command, err error) error {
	var invalid *pflag.InvalidValueError
	var unknown *pflag.NotExistError
	if args := cmd.Flags().Args(); cmd.HasAvailableSubCommands() && len(args) > 0 { // the flag belongs to a misspelled subcommand
		return WithHelp(cmd, fmt.Errorf("unknown command %q for %q%s", args[0], cmd.CommandPath(), SuggestCommand(cmd, args[0])))
	}
	switch {
	case errors.As(err, &invalid):
		err = fmt.Errorf("invalid --%s %q: %s",
			invalid.GetFlag().Name, invalid.GetValue(), allowedValues(invalid.GetFlag(), invalid.Unwrap()))
	case errors.As(err, &unknown):
		var names []string
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if !f.Hidden {
				names = append(names, "--"+f.Name)
			}
		})
		typed := "--" + unknown.GetSpecifiedName()
		if shorthands := unknown.GetSpecifiedShortnames(); shorthands != "" { // or a long flag with one dash
			typed = "-" + shorthands
		}
		err = fmt.Errorf("%w%s", err, suggest.DidYouMean(typed, names))
	}
	return WithHelp(cmd, err)
}

// CheckArgs makes invalid arguments a usage error in cmd and all its subcommands. For an unknown command, the error
// suggests the closest match.
func CheckArgs(cmd *cobra.Command) {
	if check := cmd.Args; check != nil {
		cmd.Args = func(cmd *cobra.Command, args []string) error {
			err := check(cmd, args)
			if err == nil {
				return nil
			}
			if cmd.HasAvailableSubCommands() && len(args) > 0 {
				err = fmt.Errorf("%w%s", err, SuggestCommand(cmd, args[0]))
			}
			return WithHelp(cmd, err)
		}
	}
	for _, sub := range cmd.Commands() {
		CheckArgs(sub)
	}
}

// SuggestCommand returns "; did you mean COMMAND?" for a misspelled subcommand of parent, or "". If no subcommand is
// similar, it looks for the name or its plural one level further down.
func SuggestCommand(parent *cobra.Command, name string) string {
	var names []string
	for _, sub := range parent.Commands() {
		isOpposite := sub.Name() == "un"+name
		if !isOpposite && sub.IsAvailableCommand() {
			names = append(names, sub.Name())
		}
	}
	if suggestion := suggest.DidYouMean(name, names); suggestion != "" {
		return suggestion
	}
	for _, sub := range parent.Commands() {
		for _, below := range sub.Commands() {
			isMeant := below.Name() == name || below.Name() == name+"s"
			if isMeant && below.IsAvailableCommand() {
				return "; did you mean " + sub.Name() + " " + below.Name() + "?"
			}
		}
	}
	return ""
}

// Complete registers fixed shell completions for a flag.
func Complete(cmd *cobra.Command, flag string, values ...string) {
	_ = cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp))
}
