package mtls

// Action is a stable code for what a [Step] does.
type Action string

// The actions.
const (
	Repair        Action = "repair"         // mTLS does not work, or evidence is missing
	Enable        Action = "enable"         // label a workload
	RestartClient Action = "restart-client" // replace pods that no Service selects
	RestartServer Action = "restart-server"
	OpenPort      Action = "open-port"
	Reconnect     Action = "reconnect" // restart a client whose connection predates mTLS
)

// Actions lists the actions in the order in which to apply them. Clients come before their servers, so that no call
// fails, and reconnect last, because a server's rollout can leave them with a plaintext connection.
var Actions = []Action{Repair, Enable, RestartClient, RestartServer, OpenPort, Reconnect}

// Step is a change that is needed before strict mode.
type Step struct {
	Action Action `json:"action"`
	// Namespace and Workload (KIND/NAME) identify what to change. They are empty if it is unknown.
	Namespace string `json:"namespace,omitempty"`
	Workload  string `json:"workload,omitempty"`
	Cause     string `json:"cause"`
	Fix       string `json:"fix"`
	// Command is a shell command for the fix, if there is one.
	Command string `json:"command,omitempty"`
	// Ports are the workload's plaintext ports after an [OpenPort] step.
	Ports []uint16 `json:"ports,omitempty"`
	// Rejected has examples of the observed traffic that strict mode rejects without this step.
	Rejected []string `json:"rejected,omitempty"`
	// HasEnded is set if the workload is a Job or CronJob whose pod has ended. Agents do not see its current template.
	HasEnded bool `json:"has_ended,omitempty"`
}

// Advice returns the fix and its command.
func (s *Step) Advice() string {
	if s.Command == "" {
		return s.Fix
	}
	return s.Fix + ": " + s.Command
}
