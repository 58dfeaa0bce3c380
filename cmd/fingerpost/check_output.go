package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

func printCheck(out io.Writer, output *cli.Output, r *preflight.Report) error {
	if !output.IsTable() {
		body, err := json.Marshal(r)
		if err != nil {
			return err
		}
		return output.PrintBody(out, body)
	}
	findings := relevantFindings(r)
	if output.IsShort() {
		findings = slices.DeleteFunc(findings, needsNoAction(r)) // also from the verdict's counts
		findings = promoteFailingCalls(findings)
	}
	summary, w := summarizeCheck(r, findings), cli.NewTable(out)
	var err error
	switch {
	case !output.IsShort():
		err = summary.PrintVerdict(out)
		checkTable(w, r, findings)
	case len(summary.Rows) == 0:
		_, err = fmt.Fprintln(out, cli.EscapeControls(summary.Verdict[0]))
	default:
		err = summary.Print(out)
	}
	if i := slices.IndexFunc(findings, isInstallation); i >= 0 {
		w.Row("") // ends column alignment, so that the command stays on one line for copying
		w.Row("To " + findings[i].Means + ":")
		w.Row("  " + findings[i].Command)
	}
	return cmp.Or(err, w.Flush())
}

// isWorkstation reports whether the local machine is irrelevant to the cluster that was checked.
func isWorkstation(r *preflight.Report) bool { return r.Cluster != "" && !hasLocalAgent(r) }

func hasLocalAgent(r *preflight.Report) bool {
	return slices.ContainsFunc(r.Findings, func(f preflight.Finding) bool {
		return f.About == "node: agent" && f.State == preflight.Good
	})
}

func isAboutMachine(f preflight.Finding) bool { return strings.HasPrefix(f.About, "node: ") }

// needsNoAction returns a test for the notes that the short output omits. Before installation it omits none, because
// they show what will work.
func needsNoAction(r *preflight.Report) func(preflight.Finding) bool {
	isInstalled := !slices.ContainsFunc(r.Findings, preflight.Finding.IsSummary)
	// Notes about the machine are predictions. Once its agent runs, they matter only as causes of that agent's problems.
	agentWorks := hasLocalAgent(r) && !slices.ContainsFunc(r.Findings, func(f preflight.Finding) bool {
		isOfAgent := diagnosis.Problem{Code: f.Code}.Kind().Scope == diagnosis.OfAgent
		return f.State == preflight.Missing || isOfAgent && f.IsWarning()
	})
	return func(f preflight.Finding) bool {
		switch {
		case f.State != preflight.Note:
			return false
		case isAboutMachine(f):
			return agentWorks
		case f.Code == diagnosis.ComponentStarting.Code: // a component with its own check affects calls
			return f.About == diagnosis.ComponentStarting.Check
		}
		return f.Code == diagnosis.ResetPending.Code || f.IsInformational && isInstalled
	}
}

// promoteFailingCalls moves the warnings about failing calls to directly after the most important finding, which may be
// their cause. That keeps them on the first screen.
func promoteFailingCalls(findings []preflight.Finding) []preflight.Finding {
	var front, rest []preflight.Finding
	for i, f := range findings {
		isAboutCalls := diagnosis.Problem{Code: f.Code}.Is(
			diagnosis.CallsFailing, diagnosis.ConnectionsFailing, diagnosis.PlaintextRejected, diagnosis.TargetUnknown)
		if i == 0 || isAboutCalls {
			front = append(front, f)
		} else {
			rest = append(rest, f)
		}
	}
	return append(front, rest...)
}

func isInstallation(f preflight.Finding) bool { return f.IsSummary() && f.Command != "" }

// summarizeCheck omits the findings that need no action. The most important finding must be first.
func summarizeCheck(r *preflight.Report, findings []preflight.Finding) *cli.Summary {
	s := &cli.Summary{Verdict: []string{checkVerdict(r, findings)}}
	isOmitted := needsNoAction(r)
	for _, f := range findings {
		if f.State == preflight.Good && !f.IsSummary() && f.Command == "" || isOmitted(f) {
			continue
		}
		s.Next = cmp.Or(s.Next, nextStep(f))
		s.Rows = append(s.Rows, cli.SummaryRow{
			Label:     fmt.Sprintf("%-7s %s", stateText(f), f.Title()),
			Text:      foundText(f),
			Kind:      string(f.State) + " " + cmp.Or(f.Code, kindOf(f)),
			IsWarning: f.State == preflight.Missing || f.IsWarning(),
			IsWhole:   true,
			Advice:    f.Means,
			Commands:  commandsOf(f),
		})
	}
	return s
}

func checkVerdict(r *preflight.Report, findings []preflight.Finding) string {
	counts := map[preflight.State]int{}
	warnings := 0
	for _, f := range findings {
		if f.IsWarning() {
			warnings++
		} else {
			counts[f.State]++
		}
	}
	verdict, parts := "OK", []string{format.Plural(counts[preflight.Good], "check") + " passed"}
	if warnings > 0 {
		verdict = "WARNING"
		parts = slices.Insert(parts, 0, format.Plural(warnings, "warning"))
	}
	if n := counts[preflight.Note]; n > 0 {
		parts = append(parts, format.Plural(n, "note"))
	}
	if n := counts[preflight.Unknown]; n > 0 {
		verdict, parts = "INCOMPLETE", append(parts, fmt.Sprint(n, " unknown"))
	}
	if n := counts[preflight.Missing]; n > 0 {
		verdict, parts = "FAILED", slices.Insert(parts, 0, format.Plural(n, "problem"))
	}
	subject := "machine " + r.Node
	if r.Cluster != "" {
		subject = "cluster " + r.Cluster
	}
	if r.Namespace != "" {
		subject += ", only namespace " + r.Namespace
	}
	return fmt.Sprintf("%s: %s (%s)", verdict, strings.Join(parts, ", "), subject)
}

// nextStep returns the next step if f is the most important finding.
func nextStep(f preflight.Finding) string {
	switch {
	case isInstallation(f):
		return f.Means + " with the command at the end"
	case f.IsSummary():
		return f.Means
	case f.State == preflight.Missing:
		return fmt.Sprintf("fix %q as described below, and repeat this check", f.Title())
	}
	return "review the findings below"
}

// kindOf returns the name of a check without the object that it was repeated for.
func kindOf(f preflight.Finding) string {
	for _, prefix := range []string{"namespace ", "TLS in namespace ", "quotas of ", "NetworkPolicy "} {
		if strings.HasPrefix(f.About, prefix) {
			return prefix
		}
	}
	return f.About
}

// stateText returns a finding's state for people. The state itself is a released JSON value.
func stateText(f preflight.Finding) string {
	switch {
	case f.State == preflight.Missing:
		return "failed"
	case f.IsWarning():
		return "warning"
	}
	return string(f.State)
}

// foundText returns what was found, with the problem's code unless that is the finding's title.
func foundText(f preflight.Finding) string {
	if f.Code == "" || f.Code == f.Title() {
		return f.Found
	}
	return f.Found + " [" + f.Code + "]"
}

func commandsOf(f preflight.Finding) (lines []string) {
	if f.Inspect != "" {
		lines = append(lines, "  inspect: "+f.Inspect)
	}
	if f.Command != "" && !f.IsSummary() {
		lines = append(lines, "  fix: "+f.Command)
	}
	return lines
}

// checkWidth is the width of the table's text column, which makes the table 120 columns wide.
const checkWidth = 80

func checkTable(w *cli.Table, r *preflight.Report, findings []preflight.Finding) {
	if r.Cluster != "" && !isWorkstation(r) {
		w.Row("machine", "", r.Node)
	}
	for _, f := range findings {
		about, state := f.Title(), stateText(f)
		lines := cli.Wrap(foundText(f), checkWidth)
		if f.Means != "" {
			for i, line := range cli.Wrap(f.Means, checkWidth-2) {
				lines = append(lines, []string{"→ ", "  "}[min(i, 1)]+line)
			}
		}
		for _, line := range append(lines, commandsOf(f)...) {
			w.Row(about, state, line)
			about, state = "", ""
		}
	}
}
