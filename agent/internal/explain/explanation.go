//go:build linux

package explain

import (
	"slices"

	"github.com/fingerpost/fingerpost/internal/adminapi"
)

// Explanation is the response of the /explain endpoints.
type Explanation struct {
	// Verdict is a one-line summary. It starts with "FAILING" if Failing is set.
	Verdict phrase `json:"verdict"`
	// Failing summarizes the calls that are failing. It is empty below the thresholds of [callstats.AreFailing].
	Failing string       `json:"failing,omitempty"`
	Facts   []taggedFact `json:"facts"`
	// OtherNode is the pod's node if that is not this agent's node. The agent there has more details.
	OtherNode string `json:"other_node,omitempty"`
	// Namespace is set if the explanation is restricted to that namespace.
	Namespace string `json:"namespace,omitempty"`
	// Highlights is the short form of Facts. It is set only on request.
	Highlights []adminapi.Highlight `json:"highlights,omitzero"`

	// next is the next step for a verdict whose facts have no advice. It is never redacted.
	next string
	// whyNotServed is the reason in the verdict on a gRPC service that no workload serves.
	whyNotServed phrase
}

// These types add the tagged text to parts of the response whose fields are public API.
type (
	taggedFact struct {
		Fact
		says phrase
		// isAside is set if the fact is not a step of a call's route.
		isAside bool
		short   shortForm
	}
	taggedShare struct {
		Share
		why phrase
	}
	taggedAbsentPod struct {
		AbsentPod
		why phrase
	}
)

// add appends a fact unless its text is empty. The label is never redacted. The result is valid until the next
// fact is added.
func (e *Explanation) add(what topic, format string, args ...any) *shortForm {
	says := phrasef(format, args...)
	if says == "" {
		return &shortForm{}
	}
	e.Facts = append(e.Facts, newFact(what, says))
	return &e.Facts[len(e.Facts)-1].short
}

func newFact(what topic, says phrase) taggedFact {
	return taggedFact{
		Fact:  Fact{what.label, says.String()},
		says:  says,
		short: shortForm{level: what.level, topic: what, says: says},
	}
}

// addIn is like add, for a fact that is labeled with its namespace. what is its topic in the short form.
func (e *Explanation) addIn(namespace string, what topic, format string, args ...any) *shortForm {
	says := phrasef(format, args...).tagged(tagNamespace, namespace)
	return e.add(topic{label: namespace}, "%s", says).under(what).as(what.level)
}

// addOnce appends a fact unless it is already present.
func (e *Explanation) addOnce(what topic, says phrase) *shortForm {
	fact := Fact{what.label, says.String()}
	if slices.ContainsFunc(e.Facts, func(f taggedFact) bool { return f.Fact == fact }) {
		return &shortForm{}
	}
	return e.add(what, "%s", says)
}

// addAside appends a fact that is not a step of a call's route.
func (e *Explanation) addAside(what topic, says phrase) {
	f := newFact(what, says)
	f.isAside = true
	e.Facts = append(e.Facts, f)
}
