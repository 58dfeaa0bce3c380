package health

import "github.com/fingerpost/fingerpost/internal/diagnosis"

// Report has the keys of an agent's /status that describe its health; see agent.Status.
type Report struct {
	Problems   []diagnosis.Problem `json:"problems"`
	Components map[string]State    `json:"components"`
	Failures   []Failure           `json:"failures"`

	Source                 Source           `json:"source"`
	Gate                   string           `json:"gate"`
	Reason                 string           `json:"reason"`
	NodesLost              []string         `json:"nodes_lost"`
	NodesNotReadyAnswering []string         `json:"nodes_not_ready_answering"`
	Limits                 map[string]Limit `json:"limits"`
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
func (r Report) State(component string) State { return r.Components[component] }
