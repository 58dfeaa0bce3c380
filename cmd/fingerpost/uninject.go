package main

import (
	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/daemonset/injection"
)

func newUninject() *cobra.Command {
	var files []string
	var recursive bool
	cmd := &cobra.Command{
		Use:   "uninject -f FILE|FOLDER|URL|-",
		Short: "Take out of manifests what inject adds",
		Long: `Take out of manifests what "fingerpost inject" adds to pods, and print them as one
stream. What was taken out of each workload goes to standard error.

  fingerpost uninject -f web.yaml | kubectl apply -f -
  kubectl get deployment web -o yaml | fingerpost uninject -f - | kubectl replace -f -

The label ` + injection.Label + ` goes as well, from the workload and from its pods,
since the API server would inject them again. "false" stays. So does everything that
others have added, and documents without an injected workload stay byte for byte.
The label fingerpost.dev/tls goes too, unless it is disabled: TLS needs the sidecar.

-f takes what it takes in "fingerpost inject".`,
		Args: onlyFiles,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return changeManifests(cmd, files, recursive, injection.Uninject,
				func(w injection.Outcome) string { return "taken out: " + w.Reason })
		},
	}
	addFileFlags(cmd, &files, &recursive)
	return cmd
}
