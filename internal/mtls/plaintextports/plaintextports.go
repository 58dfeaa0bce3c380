// Package plaintextports builds the command that opens ports of a workload to callers without mTLS.
package plaintextports

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/internal/text/shell"
)

// Add adds ports to an [mtls.OpenPort] step, and updates its command. The command replaces the whole annotation, so a
// workload must get all its ports in one step.
func Add(s *mtls.Step, ports ...uint16) {
	s.Ports = slices.Compact(slices.Sorted(slices.Values(slices.Concat(s.Ports, ports))))
	value := strings.ReplaceAll(strings.Trim(fmt.Sprint(s.Ports), "[]"), " ", ",")
	type object = map[string]any
	patch := object{"metadata": object{"annotations": object{annotations.PlaintextPorts: value}}}
	switch kind, _, _ := strings.Cut(s.Workload, "/"); kind {
	case "Pod":
	case "Deployment", "StatefulSet", "DaemonSet", "Rollout":
		patch = object{"spec": object{"template": patch}}
	default:
		return
	}
	text, _ := json.Marshal(patch) // only strings
	s.Command = shell.Command("kubectl -n %s patch %s --type=merge -p %s", s.Namespace, format.Resource(s.Workload), string(text))
}
