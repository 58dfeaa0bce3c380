package main

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func TestUninstallWithoutASubcommandFails(t *testing.T) {
	for line, want := range map[string]string{
		"uninstall":                   "specify fingerpost uninstall cluster or fingerpost uninstall node",
		"uninstall --cluster --yes":   "unknown flag: --cluster",
		"uninstall --host-proc=/proc": "unknown flag: --host-proc",
	} {
		_, err := runCommand(t.Context(), strings.Fields(line)...)
		if !isUsageError(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want a usage error with %q", line, err, want)
		}
	}
}

func TestCleanupPodOfThePreviousCLICleansItsNode(t *testing.T) {
	for variables, wantCleanup := range map[string]bool{
		"HOST_PROC=/host/proc REPORT=/dev/termination-log": true,
		"HOST_PROC=/host/proc":                             false,
	} {
		t.Run(variables, func(t *testing.T) {
			setVariables(t, variables)
			root := newRoot("fingerpost")
			node, _, err := root.Find([]string{"uninstall", "node"})
			if err != nil {
				t.Fatal(err)
			}
			var hostProc string
			node.RunE = func(cmd *cobra.Command, _ []string) error {
				hostProc = cmd.Flag("host-proc").Value.String()
				return nil
			}
			args := []string{"uninstall"}
			root.SetArgs(args)
			selectNodeCleanup(root, args)
			err = root.ExecuteContext(t.Context())
			if cleaned := hostProc == "/host/proc"; cleaned != wantCleanup || (err == nil) != wantCleanup {
				t.Errorf("cleaned: %v, error: %v", cleaned, err)
			}
		})
	}
}
