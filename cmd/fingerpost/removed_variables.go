package main

import (
	"os"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
)

// removedVariable is the environment variable of a flag that a command had in v0.7.0. Other commands may still use it.
type removedVariable struct {
	command     string // path below the root
	name        string
	flag        string // the current flag, which overrides the variable
	replacement string // how to set that flag
	// matters reports whether ignoring the variable's value would change the result.
	matters func(cmd *cobra.Command, value string) bool
}

var removedVariables = []removedVariable{
	{"check", "FINGERPOST_NAMESPACE", "agents-namespace", "--agents-namespace or FINGERPOST_AGENTS_NAMESPACE", checksCluster},
	{"check", "FINGERPOST_NODE", "local", "--local or FINGERPOST_LOCAL", isTrue},
	{"explain call", "FINGERPOST_METHOD", "http-method", "--http-method or FINGERPOST_HTTP_METHOD", isHTTPMethod},
	{"inject", "FINGERPOST_IMAGE", "envoy-image", "--envoy-image or FINGERPOST_ENVOY_IMAGE", always},
	{"support-bundle", "FINGERPOST_FILE", "output-file", "--output-file or FINGERPOST_OUTPUT_FILE", always},
	{"support-bundle", "FINGERPOST_NAMESPACE", "agents-namespace", "--agents-namespace or FINGERPOST_AGENTS_NAMESPACE", always},
	{"test", "FINGERPOST_IMAGE", "test-image", "--test-image or FINGERPOST_TEST_IMAGE", always},
	{"test", "FINGERPOST_NAMESPACE", "test-namespace", "--test-namespace or FINGERPOST_TEST_NAMESPACE", always},
	{"top", "FINGERPOST_ONCE", "watch", "--watch=false", isTrue},
}

// rejectRemovedVariables returns a usage error if the environment has a variable that cmd would silently ignore. The
// current variables must already be applied to the flags.
func rejectRemovedVariables(cmd *cobra.Command) error {
	command := strings.TrimPrefix(cmd.CommandPath(), cmd.Root().CommandPath()+" ")
	for _, v := range removedVariables {
		value := os.Getenv(v.name)
		if v.command != command || value == "" || cmd.Flags().Changed(v.flag) {
			continue
		}
		if v.matters(cmd, value) {
			return cli.UsageError("%s no longer applies to %s: use %s, or unset it", v.name, command, v.replacement)
		}
	}
	return nil
}

func always(*cobra.Command, string) bool { return true }

func checksCluster(cmd *cobra.Command, _ string) bool {
	return cmd.Flag("local").Value.String() == "false"
}

// isTrue is false for a node's name, which is what FINGERPOST_NODE means to other commands.
func isTrue(_ *cobra.Command, value string) bool {
	enabled, _ := strconv.ParseBool(value)
	return enabled
}

// isHTTPMethod is false for a gRPC method such as Get, which is what FINGERPOST_METHOD means to tap.
func isHTTPMethod(_ *cobra.Command, value string) bool {
	return value == strings.ToUpper(value)
}
