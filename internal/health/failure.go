// Package health describes features that are enabled on a node but do not work. Agents report them in /status, and
// fingerpost status --check and fingerpost check fail on them.
package health

import "strings"

// Feature is a feature that depends on the node's kernel. Its value is also the name of its part in /status.
type Feature string

// The features, in the order in which they depend on one another.
const (
	Identity Feature = "identity"
	Redirect Feature = "redirect"
	Strict   Feature = "strict"
)

// Features lists all features.
var Features = []Feature{Identity, Redirect, Strict}

// Title returns the name of the feature in messages.
func (f Feature) Title() string {
	switch f {
	case Identity:
		return "caller identity"
	case Redirect:
		return "redirection"
	case Strict:
		return "strict mode"
	}
	return string(f) // of a newer agent
}

// Failure is a feature that is enabled but does not work, for all pods of a node or for some.
type Failure struct {
	Feature Feature `json:"feature"`
	// Reason is a stable code for programs.
	Reason string `json:"reason"`
	// Message has the cause, in the words of the kernel or its verifier where there are any. Fix says what to do.
	// Neither names a pod.
	Message string `json:"message"`
	Fix     string `json:"fix"`
}

// String returns the failure and its fix in one line.
func (f Failure) String() string {
	return f.Feature.Title() + " does not work: " + f.Message + ". Fix: " + f.Fix
}

// Reported returns the failures in an agent's status. Without a list, as from agents of v0.2.0 and earlier, they
// are derived from the states of the parts.
func Reported(failures []Failure, parts map[string]string) []Failure {
	if failures != nil {
		return failures
	}
	// Strict mode is off whenever redirection is, so only the first part that is off is a cause.
	for _, feature := range []Feature{Redirect, Strict} {
		cause, off := strings.CutPrefix(parts[string(feature)], "off: ")
		switch {
		case !off:
		case strings.HasPrefix(cause, "not asked for"), strings.HasSuffix(cause, "starting"):
			return nil
		default:
			return []Failure{{Feature: feature, Reason: "unknown", Message: cause, Fix: "upgrade the agent"}}
		}
	}
	return nil
}
