package cli

import (
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/fingerpost/fingerpost/internal/text/shell"
)

// replacedBy is the annotation that holds the current spelling of a deprecated command or flag.
//
// Deprecated spellings are hidden but otherwise behave as before. They print no warning, because scripts and other
// releases read their output.
const replacedBy = "fingerpost/replaced-by"

// DeprecatedCommand turns cmd, a separate instance of the command at the path replacement, into a hidden command with
// its former name. It returns cmd.
func DeprecatedCommand(cmd *cobra.Command, name, replacement string) *cobra.Command {
	cmd.Use = name + strings.TrimPrefix(cmd.Use, cmd.Name())
	command := shell.Command("fingerpost %s", strings.Fields(replacement))
	cmd.Long = cmd.Short + ".\n\nThis spelling is deprecated. Use \"" + command + "\" instead."
	cmd.Hidden = true
	cmd.Annotations = map[string]string{replacedBy: replacement}
	return cmd
}

// Replacement returns the path of the command that replaces cmd, or "" if cmd is not deprecated.
func Replacement(cmd *cobra.Command) string { return cmd.Annotations[replacedBy] }

// FlagReplacement returns the spelling that replaces f, such as "--local", or "" if f is not deprecated.
func FlagReplacement(f *pflag.Flag) string { return strings.Join(f.Annotations[replacedBy], "") }

// DeprecatedFlag adds a hidden flag, with its own environment variable, that sets the existing string or bool flag
// named replacement. shorthand may be empty.
//
// Either spelling on the command line overrides the other's environment variable. Different values in the same place
// are a usage error.
func DeprecatedFlag(cmd *cobra.Command, name, shorthand, replacement string) {
	if cmd.Flags().Lookup(replacement).Value.Type() == "bool" {
		cmd.Flags().BoolP(name, shorthand, false, "")
	} else {
		cmd.Flags().StringP(name, shorthand, "", "")
	}
	forward(cmd, name, replacement, "--"+replacement, func(value string) string { return value })
}

// DeprecatedShorthand adds a hidden shorthand for an existing string flag.
func DeprecatedShorthand(cmd *cobra.Command, shorthand, flag string) {
	// pflag can only hide a shorthand by printing a warning on each use, so define a separate flag.
	DeprecatedFlag(cmd, shorthand, shorthand, flag)
	_ = cmd.Flags().SetAnnotation(shorthand, OwnEnvironment, []string{""})
}

// forward hides a flag and copies its converted value to the replacement before cmd runs. This happens in PreRunE,
// after the root command has applied the environment. The replacement is not marked as changed.
func forward(cmd *cobra.Command, name, replacement, spelling string, convert func(string) string) {
	from, to := cmd.Flags().Lookup(name), cmd.Flags().Lookup(replacement)
	from.Hidden = true
	_ = cmd.Flags().SetAnnotation(name, replacedBy, []string{spelling})
	previous := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		if previous != nil {
			if err := previous(cmd, args); err != nil {
				return err
			}
		}
		value := convert(from.Value.String())
		fromIsFlag, toIsFlag := OnCommandLine(cmd, name), OnCommandLine(cmd, replacement)
		switch {
		case !from.Changed, toIsFlag && !fromIsFlag:
			return nil
		case to.Changed && toIsFlag == fromIsFlag && to.Value.String() != value:
			return UsageError("%s conflicts with %s: remove the former, which is deprecated", setting(from), setting(to))
		}
		return to.Value.Set(value)
	}
}

// setting formats a flag and its value as the user specified them: on the command line or in the environment.
func setting(f *pflag.Flag) string {
	name := "--" + f.Name
	switch {
	case f.Annotations[fromEnvironment] != nil:
		name = variableOf(f.Name)
	case f.Name == f.Shorthand:
		name = "-" + f.Shorthand
	}
	return name + "=" + strconv.Quote(f.Value.String())
}
