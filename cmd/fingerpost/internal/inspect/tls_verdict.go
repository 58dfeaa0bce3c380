package inspect

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/mtls/plaintextports"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/internal/text/shell"
)

// tlsVerdict is the result of "tls status --check".
type tlsVerdict struct {
	Ready     bool   `json:"ready"`
	Namespace string `json:"namespace,omitempty"`
	// Pods is the number of pods with mTLS, and Strict is how many of them are already strict.
	Pods   int         `json:"pods"`
	Strict int         `json:"strict"`
	Steps  []mtls.Step `json:"steps"` // in the order in which to apply them
	// Unread has a message for each node whose agent did not respond.
	Unread []string `json:"unread"`
	Notes  []string `json:"notes"`
}

func (v *tlsVerdict) addRows(rows []tlsRow) {
	var steps []mtls.Step
	for i := range rows {
		s := &rows[i].Value
		switch s.Mode {
		case mtls.Strict:
			v.Strict++
			v.Pods++
		case mtls.Permissive:
			v.Pods++
		}
		steps = append(steps, s.Steps...)
	}
	if v.Pods == 0 && len(steps) == 0 && len(v.Unread) == 0 {
		step := mtls.Step{Action: mtls.Enable, Cause: "no pod has mTLS", Fix: "label the namespace, then restart its workloads"}
		if v.Namespace != "" {
			step.Command = shell.Command("kubectl label namespace %s %s %s --overwrite",
				v.Namespace, injection.Label+"="+injection.Envoy, mtls.Label+"="+mtls.Permissive)
		}
		steps = append(steps, step)
	}
	v.Steps = mergeSteps(steps)
}

// mergeSteps combines the steps that make the same change, and sorts them.
func mergeSteps(steps []mtls.Step) []mtls.Step {
	slices.SortStableFunc(steps, func(a, b mtls.Step) int {
		return cmp.Or(
			cmp.Compare(slices.Index(mtls.Actions, a.Action), slices.Index(mtls.Actions, b.Action)),
			cmp.Compare(a.Namespace, b.Namespace),
			cmp.Compare(a.Workload, b.Workload),
			cmp.Compare(len(a.Rejected), len(b.Rejected)), // a pod's own step has the simplest cause
			cmp.Compare(a.Cause, b.Cause))
	})
	type key struct{ namespace, workload, change string }
	merged, index := []mtls.Step{}, map[key]int{}
	for _, step := range steps {
		k := key{step.Namespace, step.Workload, cmp.Or(step.Command, step.Fix)}
		switch step.Action {
		case mtls.OpenPort:
			k.change = string(mtls.OpenPort)
		case mtls.Reconnect:
			k.change += string(mtls.Reconnect) // not an earlier restart, because it must follow the servers' rollouts
		case mtls.Repair:
			k.change += step.Cause
		}
		i, isKnown := index[k]
		if !isKnown {
			index[k] = len(merged)
			merged = append(merged, step)
			continue
		}
		known := &merged[i]
		known.Rejected = slices.Compact(slices.Sorted(slices.Values(slices.Concat(known.Rejected, step.Rejected))))
		known.HasEnded = known.HasEnded && step.HasEnded
		if step.Action == mtls.OpenPort {
			plaintextports.Add(known, step.Ports...)
			if !strings.Contains(known.Cause, step.Cause) {
				known.Cause += "; " + step.Cause
			}
		}
	}
	return merged
}

// print prints the verdict. isWhole is set unless it covers only some pods.
func (v *tlsVerdict) print(out io.Writer, isWhole bool) error {
	where := ""
	if v.Namespace != "" && isWhole {
		where = " in namespace " + v.Namespace
	}
	var lines []string
	switch {
	case len(v.Steps) > 0:
		lines = append(lines, fmt.Sprintf("NOT READY: strict mode needs %s%s", format.Plural(len(v.Steps), "step"), where))
	case !v.Ready:
	case v.Strict == v.Pods:
		lines = append(lines, fmt.Sprintf("OK: strict mode rejects no observed traffic of %s%s", format.Plural(v.Pods, "pod"), where))
	default:
		lines = append(lines, fmt.Sprintf("OK: strict mode would reject no observed traffic of %s%s", format.Plural(v.Pods, "pod"), where))
	}
	if len(v.Unread) > 0 {
		lines = append(lines, "INCOMPLETE: some agents did not respond, so their pods and plaintext traffic are missing")
		for _, text := range v.Unread {
			lines = append(lines, "   "+text)
		}
	}
	for i, step := range v.Steps {
		subject := ""
		if step.Workload != "" {
			subject = step.Namespace + "/" + step.Workload + ": "
		}
		lines = append(lines, fmt.Sprintf("%d. %s%s", i+1, subject, step.Cause))
		for _, traffic := range step.Rejected {
			lines = append(lines, "   affects "+traffic)
		}
		if step.Fix != "" {
			lines = append(lines, "   → "+step.Fix)
		}
		if step.Command != "" {
			lines = append(lines, "   "+step.Command)
		}
	}
	for _, note := range v.Notes {
		lines = append(lines, "note: "+note)
	}
	for _, line := range lines {
		if _, err := fmt.Fprintln(out, cli.EscapeControls(line)); err != nil {
			return err
		}
	}
	return nil
}
