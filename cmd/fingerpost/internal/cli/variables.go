package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/fingerpost/fingerpost/internal/text/suggest"
)

// variablePrefix is the prefix of the environment variables that set flags.
const variablePrefix = "FINGERPOST_"

// otherVariables are known variables that set no flag. They are used by injected containers and by tests.
var otherVariables = []string{
	"FINGERPOST_POD_NAMESPACE", "FINGERPOST_POD_NAME", "FINGERPOST_POD_IP", "FINGERPOST_NODE_IP",
	"FINGERPOST_TOOLS", "FINGERPOST_REQUIRE_TOOLS",
}

// variableOf returns the name of the environment variable that sets a flag.
func variableOf(flag string) string {
	return variablePrefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// UnknownVariables returns a warning for each FINGERPOST_* name that matches no flag, suggesting the closest variable
// of cmd. Variables of other commands count as known, because those commands run in the same container.
func UnknownVariables(cmd *cobra.Command, names []string) (texts []string) {
	known := map[string]bool{}
	var visit func(*cobra.Command)
	visit = func(c *cobra.Command) {
		c.Flags().VisitAll(func(f *pflag.Flag) { known[variableOf(f.Name)] = true })
		for _, sub := range c.Commands() {
			visit(sub)
		}
	}
	visit(cmd.Root())
	var flags []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) { flags = append(flags, strings.TrimPrefix(variableOf(f.Name), variablePrefix)) })
	for _, name := range names {
		flag, ok := strings.CutPrefix(name, variablePrefix)
		if !ok || known[name] || slices.Contains(otherVariables, name) || strings.HasPrefix(flag, "TEST_") || strings.HasPrefix(flag, "E2E_") || isServiceVariable(name, names) {
			continue
		}
		text := name + " does not match any flag in this version"
		if meant := suggest.Closest(flag, flags); meant != "" {
			text += "; did you mean " + variablePrefix + meant + "?"
		}
		texts = append(texts, text)
	}
	slices.Sort(texts)
	return texts
}

// isServiceVariable reports whether name is one of the variables that the kubelet sets for each Service, such as
// FINGERPOST_PORT.
func isServiceVariable(name string, all []string) bool {
	return slices.ContainsFunc(all, func(other string) bool {
		service, ok := strings.CutSuffix(other, "_SERVICE_HOST")
		return ok && (name == service+"_PORT" || strings.HasPrefix(name, service+"_PORT_") || strings.HasPrefix(name, service+"_SERVICE_"))
	})
}
