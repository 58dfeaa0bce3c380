package format

import "strings"

// Resource returns a workload (KIND/NAME) as an argument of kubectl.
func Resource(workload string) string {
	kind, name, _ := strings.Cut(workload, "/")
	if kind == "Rollout" {
		kind += ".argoproj.io"
	}
	return strings.ToLower(kind) + "/" + name
}
