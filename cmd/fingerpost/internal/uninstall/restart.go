package uninstall

import (
	"fmt"
	"io"
	"strings"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/internal/text/shell"
	"github.com/fingerpost/fingerpost/nodecache"
)

// printRestarts prints the commands that replace the injected pods of the workloads, in the order in which to run them.
func (w *workloads) printRestarts(out io.Writer, all []nodecache.Workload) {
	var servers, clients, deletions []string
	hasOthers := false
	for _, id := range all {
		switch pods := w.injected[id]; {
		case format.RestartCommand(id, pods.names[0]) == "" || pods.finite:
			hasOthers = true
		case !w.rolls[id]:
			for _, name := range pods.names {
				deletions = append(deletions, format.DeletePodCommand(id.Namespace, name))
			}
		case pods.isServer:
			servers = append(servers, w.rolloutCommands(id)...)
		default:
			clients = append(clients, w.rolloutCommands(id)...)
		}
	}
	if commands := append(servers, clients...); len(commands) > 0 {
		fmt.Fprintln(out, "  A client without a sidecar can lose calls while its servers restart, so restart servers first.")
		fmt.Fprintln(out, "  With injection disabled, run these commands, preferably before you remove the agents.")
		fmt.Fprintln(out, "  They begin with the workloads that declare ports:")
		fmt.Fprintln(out, "    "+strings.Join(commands, "\n    "))
	}
	if len(deletions) > 0 {
		fmt.Fprintln(out, "  These pods have no rolling restart. Delete them one at a time, and wait for each replacement:")
		fmt.Fprintln(out, "    "+strings.Join(deletions, "\n    "))
	}
	if hasOthers {
		fmt.Fprintln(out, "  The other pods stay injected until they exit or are recreated.")
	}
}

// rolloutCommands returns the commands that restart a workload and, if kubectl can, wait for it.
func (w *workloads) rolloutCommands(id nodecache.Workload) []string {
	restart := format.RestartCommand(id, w.injected[id].names[0])
	if id.Kind == rolloutKind.Kind {
		return []string{restart}
	}
	target := format.RolloutTarget(id)
	if w.restartsByPatch(id) {
		restart = patchCommand(id.Namespace, []string{target}, injection.RemovalPatch(id.Kind))
	}
	return []string{restart, shell.Command("kubectl -n %s rollout status %s", id.Namespace, target)}
}

// restartsByPatch reports whether the workload is restarted by removing its label, which would otherwise restart it again.
func (w *workloads) restartsByPatch(id nodecache.Workload) bool {
	return w.inTemplate[id] && w.rolls[id] && w.injected[id] != nil && id.Kind != rolloutKind.Kind
}
