package health

import "strings"

// Report has the keys of an agent's /status that describe its health. Agents of v0.2.0 and earlier send only Parts.
type Report struct {
	Components map[string]State  `json:"components"`
	Failures   []Failure         `json:"failures"`
	Parts      map[string]string `json:"parts"`
}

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
