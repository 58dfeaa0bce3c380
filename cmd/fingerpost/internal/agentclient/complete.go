package agentclient

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/adminapi"
)

// CompleteObjects lets the shell complete an argument with objects of the rows of an endpoint, which have the form
// NAMESPACE/NAME. Where one namespace is shown they are its names alone, until the argument has a namespace.
func CompleteObjects[T any](f *Flags, e *adminapi.Endpoint, objects func(T) []string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		rows, namespace := RowsForCompletion[T](cmd, f, e)
		var found []string
		for _, r := range rows {
			for _, object := range objects(r) {
				name, isShown := strings.CutPrefix(object, namespace+"/")
				switch {
				case namespace == "" || strings.Contains(prefix, "/"):
					found = append(found, object)
				case isShown:
					found = append(found, name)
				}
			}
		}
		return Choose(found, args, prefix), cobra.ShellCompDirectiveNoFileComp
	}
}

// RowsForCompletion returns the rows of an endpoint, and the namespace that the flags show; empty: all.
func RowsForCompletion[T any](cmd *cobra.Command, f *Flags, e *adminapi.Endpoint) (rows []T, namespace string) {
	if cli.SetFromEnvironment(cmd.Flags()) != nil {
		return nil, ""
	}
	src, err := f.Open(cmd)
	if err != nil {
		return nil, ""
	}
	defer src.Close()
	if rows, err = adminapi.Get[[]T](cmd.Context(), src, e, nil); err != nil {
		return nil, ""
	}
	return rows, src.Namespace
}

// Choose returns the names that begin with the prefix, sorted, without those that are arguments already.
func Choose(names, args []string, prefix string) []string {
	var found []string
	for _, name := range names {
		if strings.HasPrefix(name, prefix) && cli.EscapeControls(name) == name && !slices.Contains(args, name) {
			found = append(found, name)
		}
	}
	slices.Sort(found)
	return slices.Compact(found)
}

func (f *Flags) completeNamespaces(cmd *cobra.Command, _ []string, prefix string) ([]string, cobra.ShellCompDirective) {
	var names []string
	rows, _ := RowsForCompletion[agent.OwnerView](cmd, f, adminapi.Owners)
	for _, o := range rows {
		names = append(names, o.Namespace)
	}
	return Choose(names, nil, prefix), cobra.ShellCompDirectiveNoFileComp
}
