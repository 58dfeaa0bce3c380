package main

import (
	"fmt"
	"slices"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

// incompleteError means that check found no failure, but could not look everywhere.
type incompleteError struct{ error }

func (e *incompleteError) Unwrap() error { return e.error }

// checkResult returns the error that decides the exit code, or nil.
func checkResult(r *preflight.Report) error {
	if n := r.Missing(); n > 0 {
		return fmt.Errorf("check failed: unmet requirements: %d", n)
	}
	var unknown []string
	for _, f := range relevantFindings(r) {
		if f.State == preflight.Unknown {
			unknown = append(unknown, f.Title())
		}
	}
	if len(unknown) > 0 {
		return &incompleteError{fmt.Errorf("check is incomplete: no result for %s", format.Abbreviate(slices.Compact(unknown)))}
	}
	return nil
}

// relevantFindings returns the findings that count for the verdict, the most important first.
func relevantFindings(r *preflight.Report) []preflight.Finding {
	findings := r.Sorted()
	if !isWorkstation(r) {
		return findings
	}
	return slices.DeleteFunc(findings, func(f preflight.Finding) bool {
		return isAboutMachine(f) && f.State != preflight.Missing
	})
}
