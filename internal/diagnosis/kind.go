// Package diagnosis is the catalog of the problems that Fingerpost reports.
//
// The component that knows a fact raises a [Problem] with [Kind.Raise]. Commands, the map and Events only filter and
// print problems, so they agree on what is wrong, how serious it is, and what to do. To add a problem, add a [Kind] to
// catalog.go, raise it, and run "go test ./tools/refdocs -update".
package diagnosis

import (
	"fmt"
	"slices"
)

// Severity is how serious a problem is.
type Severity string

// The severities.
const (
	Note    Severity = "note"    // a state that may be intended, or that ends by itself
	Warning Severity = "warning" // needs attention, but Fingerpost works as configured
	Failure Severity = "failure" // Fingerpost or a workload's calls do not work; check exits with 1
)

// rank orders severities, most serious first. An unknown severity of a newer agent counts as a warning.
func (s Severity) rank() int {
	switch s {
	case Failure:
		return 0
	case Note:
		return 2
	}
	return 1
}

// Scope is what has a problem.
type Scope string

// The scopes.
const (
	OfInstallation Scope = "installation" // found in Kubernetes objects by the CLI
	OfAgent        Scope = "agent"        // an agent or its node
	OfWorkload     Scope = "workload"     // a workload, or the xDS client of one of its pods
	OfCalls        Scope = "calls"        // found in the call metrics of the last minute
)

// Kind is an entry of the catalog.
type Kind struct {
	// Code is stable. Scripts may match on it.
	Code     string
	Severity Severity
	Scope    Scope
	// IsOfApplication is set if calls can fail in this way while Fingerpost works as configured. The agent is then healthy.
	IsOfApplication bool
	// Headline has a few words, and starts with a capital letter.
	Headline string
	// Remedy is the next step, unless the problem has a more specific one. It names no object.
	Remedy string
	// Docs is the manual's page and anchor, relative to the docs directory.
	Docs string

	// The names that other views give the problem. Each may be empty.
	Check string // "about" of the finding in "fingerpost check"
	Fact  string // "what" of the fact in "fingerpost explain"
	Event string // reason of the Event on each affected pod
}

// Catalog has all kinds. Causes come before their effects.
var Catalog []*Kind

func define(k Kind) *Kind {
	Catalog = append(Catalog, &k)
	return &k
}

// Raise returns a problem of the kind. The formatted text becomes [Problem.Detail].
func (k *Kind) Raise(format string, args ...any) Problem {
	return Problem{
		Code:     k.Code,
		Severity: k.Severity,
		Scope:    k.Scope,
		Headline: k.Headline,
		Detail:   fmt.Sprintf(format, args...),
		Remedy:   k.Remedy,
		Docs:     k.Docs,
	}
}

// position returns the index of a code in the catalog, or the catalog's length for the code of a newer agent.
func position(code string) int {
	i := slices.IndexFunc(Catalog, func(k *Kind) bool { return k.Code == code })
	if i < 0 {
		return len(Catalog)
	}
	return i
}
