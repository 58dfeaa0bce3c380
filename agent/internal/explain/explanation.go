package explain

import (
	"fmt"
	"slices"

	"github.com/fingerpost/fingerpost/agent/journal"
)

// Explanation is the answer to /explain.
type Explanation struct {
	// Verdict is one line.
	Verdict string `json:"verdict"`
	Facts   []Fact `json:"facts"`
	// OtherNode is the node of the pod in question, whose agent knows more. It is empty if that is this agent.
	OtherNode string `json:"other_node,omitempty"`
	// Namespace is set if the answer has nothing of other namespaces.
	Namespace string `json:"namespace,omitempty"`
}

// Fact is one line of an explanation.
type Fact struct {
	What string `json:"what"`
	Says string `json:"says"`
}

// add adds a fact, unless it says nothing.
func (e *Explanation) add(what, format string, args ...any) {
	if says := fmt.Sprintf(format, args...); says != "" {
		e.Facts = append(e.Facts, Fact{what, says})
	}
}

// addOnce adds a fact unless the explanation has it.
func (e *Explanation) addOnce(what, says string) {
	if f := (Fact{what, says}); !slices.Contains(e.Facts, f) {
		e.Facts = append(e.Facts, f)
	}
}

// addDecision adds a decision, after the time at which it was made.
func (e *Explanation) addDecision(d *journal.Decision) {
	e.add(d.At.Format("2006-01-02T15:04:05.000Z"), "%s", d.Says)
}
