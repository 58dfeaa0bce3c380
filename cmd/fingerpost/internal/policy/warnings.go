package policy

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/internal/text/shell"
	"github.com/fingerpost/fingerpost/internal/text/suggest"
)

// warn prints a warning that lists the items, unless there are none.
func (r *run) warn(text string, items ...string) {
	if len(items) > 0 {
		fmt.Fprintln(r.cmd.ErrOrStderr(), cli.EscapeControls("warning: "+text+": "+format.Abbreviate(slices.Compact(items))))
	}
}

// warnRows prints a warning that lists the calls for which keep returns true.
func (r *run) warnRows(text string, keep func(*authz.Row) bool) {
	var calls []string
	for _, row := range r.report.Rows {
		if keep(&row) {
			calls = append(calls, fmt.Sprintf("%s to %s of %s", describeCaller(&row), row.Method, row.Workload))
		}
	}
	r.warn(text, calls...)
}

func describeCaller(row *authz.Row) string {
	if row.IsHidden() {
		return "(another namespace)"
	}
	return row.Caller.Namespace + "/" + row.Caller.Workload
}

// countPods returns "NAME (N of M pods)" for each workload for which count is positive.
func countPods(workloads []authz.Workload, count func(*authz.Workload) int) (names []string) {
	for _, w := range workloads {
		if n := count(&w); n > 0 {
			names = append(names, fmt.Sprintf("%s (%d of %s)", w.Name, n, format.Plural(w.Pods, "pod")))
		}
	}
	return names
}

// targets returns the workloads that at least one policy applies to.
func (r *run) targets() []authz.Workload {
	return slices.DeleteFunc(slices.Clone(r.report.Workloads), func(w authz.Workload) bool {
		return r.report.PoliciesOf(w.Name, authz.ModeEnforce) == nil && r.report.PoliciesOf(w.Name, authz.ModeShadow) == nil
	})
}

// warnIncomplete warns about calls to the workloads that may be missing from the report.
func (r *run) warnIncomplete(workloads []authz.Workload) {
	r.warn("calls to pods on these nodes are missing because their agents did not respond", r.report.Unanswered...)
	r.warn("pods without mTLS do not record calls or apply policies; "+
		"label them fingerpost.dev/tls=permissive and restart them",
		countPods(workloads, func(w *authz.Workload) int { return w.Pods - w.TLS })...)
	silent := "sidecars are not reporting calls or are not authenticated; see fingerpost proxies"
	if !r.source.IsCluster() {
		silent = "sidecars do not report to the local agent; use kubectl fingerpost to query all agents"
	}
	r.warn(silent, countPods(workloads, func(w *authz.Workload) int { return w.TLS - w.Reporting })...)
	var short, full []string
	for _, w := range workloads {
		if w.Since.After(time.Now().AddDate(0, 0, -r.days)) {
			short = append(short, fmt.Sprintf("%s (since %s)", w.Name, w.Since.UTC().Format("2006-01-02 15:04 MST")))
		}
		if w.Incomplete {
			full = append(full, w.Name)
		}
	}
	r.warn("rare calls may be missing because these workloads were observed for less than "+format.Plural(r.days, "day"), short...)
	r.warn("calls may be missing because these workloads exceeded the limit on recorded callers and methods, "+
		"or lost access log entries", full...)
}

// warnUnevaluated warns about the calls whose decision is unknown.
func (r *run) warnUnevaluated() {
	r.warnRows("the policies may deny these calls, which no agent evaluated; "+
		"query all agents with kubectl fingerpost",
		func(row *authz.Row) bool { return row.Unevaluated })
}

// warnInvalid warns about invalid policies, and about targets that match no workload or only a Flagger canary.
func (r *run) warnInvalid() {
	names := r.runningWorkloads()
	for _, p := range r.report.Policies {
		if p.Error != "" {
			r.warn("policy "+p.Name+" is invalid and allows nothing", p.Error)
		}
		for _, t := range p.Targets {
			if name := t.Kind + "/" + t.Name; t.Kind != authz.KindNamespace && !slices.ContainsFunc(names, t.Matches) {
				r.warn("a target of policy "+p.Name+" matches no workload with pods", name+suggest.DidYouMean(name, names))
			}
		}
	}
	r.warn("these workloads accept all callers, because the policies cover only their Flagger canary; add them to targetRefs",
		uncoveredPrimaries(&r.report)...)
}

// warnPlaintext warns about pods and ports where plaintext callers bypass the policies.
func (r *run) warnPlaintext(workloads []authz.Workload) {
	r.warn("plaintext callers bypass the policies of pods whose nodes do not enforce strict mode; "+
		"see fingerpost tls status",
		countPods(workloads, func(w *authz.Workload) int { return w.Unenforced })...)
	var ports []string
	for _, w := range workloads {
		for _, port := range w.PlaintextPorts {
			ports = append(ports, fmt.Sprintf("%d of %s", port, w.Name))
		}
	}
	r.warn("plaintext callers bypass the policies on ports listed in fingerpost.dev/plaintext-ports", ports...)
}

// warnPlaintextCallers warns about the plaintext callers that enforcing the policies would reject, and reports whether
// there are any.
func (r *run) warnPlaintextCallers() bool {
	var ports []string
	for _, w := range r.targets() {
		for _, port := range w.CalledInPlaintext {
			ports = append(ports, fmt.Sprintf("%d of %s", port, w.Name))
		}
	}
	r.warn("an enforced policy rejects the plaintext callers of these ports; for the callers and their fixes, run "+
		shell.Command("fingerpost tls status --check -n %s", r.report.Namespace), ports...)
	return len(ports) > 0
}

// uncoveredPrimaries returns the workloads NAME-primary that lack the protection of the workload NAME. Flagger creates
// them as copies. It scales NAME to zero between rollouts, so that workload need not be in the report.
func uncoveredPrimaries(r *authz.Report) (names []string) {
	for _, w := range r.Workloads {
		canary, isPrimary := strings.CutSuffix(w.Name, "-primary")
		if !isPrimary || w.Pods == 0 || r.PoliciesOf(w.Name, authz.ModeEnforce) != nil {
			continue
		}
		isUncovered := func(mode string) bool { return r.PoliciesOf(canary, mode) != nil && r.PoliciesOf(w.Name, mode) == nil }
		if slices.ContainsFunc([]string{authz.ModeEnforce, authz.ModeShadow}, isUncovered) {
			names = append(names, w.Name)
		}
	}
	return names
}
