package health

import (
	"strings"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

// Report has the keys of an agent's /status that describe its health; see agent.Status. Agents of v0.5.0 and earlier
// send no Problems, and those of v0.2.0 and earlier neither Components nor Failures.
type Report struct {
	Problems   []diagnosis.Problem `json:"problems"`
	Components map[string]State    `json:"components"`
	Failures   []Failure           `json:"failures"`
	Parts      map[string]string   `json:"parts"`

	Source                 Source           `json:"source"`
	Gate                   string           `json:"gate"`
	Reason                 string           `json:"reason"`
	NodesLost              []string         `json:"nodes_lost"`
	NodesNotReadyAnswering []string         `json:"nodes_not_ready_answering"`
	Limits                 map[string]Limit `json:"limits"`

	// These keys summarize the problems of workloads. They are read only if Problems is empty.
	Owners     map[string]int             `json:"owners"`
	Nacks      int                        `json:"nacks"`
	Slow       int                        `json:"slow"`
	Limited    int                        `json:"limited"`
	Unbalanced []callstats.UnbalancedPort `json:"unbalanced_ports"`
}

// Source is the state of an agent's source of pods.
type Source struct {
	Synced   bool   `json:"synced"`
	Error    string `json:"error"`
	Warning  string `json:"warning"`
	PodWatch string `json:"pod_watch"`
}

// Limit is a concurrency limit. Warning is set if it is invalid.
type Limit struct {
	Warning string `json:"warning"`
}

// GateOpen is the value of [Report.Gate] for an agent that serves clients.
const GateOpen = "open"

// State returns the state of a component.
func (r Report) State(component string) State {
	if r.Components != nil {
		return r.Components[component]
	}
	return parseOlder(r.Parts[component])
}

// Failed returns the features that are enabled but do not work.
func (r Report) Failed() []Failure {
	if r.Components != nil || r.Failures != nil {
		return r.Failures
	}
	// Strict mode is off whenever redirection is, so only the first component that is off is a cause.
	for _, feature := range []Feature{Redirect, Strict} {
		switch s := r.State(string(feature)); {
		case !s.IsOff():
		case s.Reason == Disabled, s.Reason == Starting:
			return nil
		default:
			return []Failure{{Feature: feature, Reason: "unknown", Message: s.Message, Fix: "upgrade the agent"}}
		}
	}
	return nil
}

// parseOlder derives a state from the text that an agent of v0.2.0 or earlier sends. Those texts cannot change any more.
func parseOlder(text string) State {
	switch level, message, _ := strings.Cut(text, ": "); {
	case text == "":
		return State{}
	case level == string(StateOn):
		return On("", message)
	case level != string(StateOff):
		return On(Setting, text)
	case strings.HasPrefix(message, "not asked for"), strings.HasPrefix(message, "no address"),
		strings.HasPrefix(message, "switched off"):
		return Off(Disabled, message)
	case strings.HasSuffix(message, "starting"):
		return Off(Starting, message)
	default:
		return Off(Error, message)
	}
}
