package cli

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func TestSuggestionsDoNotMislead(t *testing.T) {
	for arg, want := range map[string]string{
		"uninstal":      "uninstall?",
		"install":       "",
		"--admin-soket": "--admin-socket?",
		"-admin-socket": "--admin-socket?",
		"-a":            "",
		"-A":            "",
	} {
		run := func(*cobra.Command, []string) {}
		root := &cobra.Command{Use: "fingerpost", Args: cobra.NoArgs, Run: run, SilenceErrors: true, SilenceUsage: true}
		root.AddCommand(&cobra.Command{Use: "uninstall", Run: run})
		root.Flags().String("admin-socket", "", "")
		root.SetFlagErrorFunc(FlagError)
		CheckArgs(root)
		root.SetArgs([]string{arg})
		err := root.Execute()
		if err == nil {
			t.Fatalf("%s was accepted", arg)
		}
		_, got, _ := strings.Cut(err.Error(), "did you mean ")
		if !strings.HasPrefix(got, want) || want == "" && got != "" {
			t.Errorf("%s: got %q, want the suggestion %q", arg, err, want)
		}
	}
}
