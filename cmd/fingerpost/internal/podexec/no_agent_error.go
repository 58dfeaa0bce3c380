package podexec

// ExitNoAgent is the exit code of [RequestCommand] if no agent listens at the admin socket.
const ExitNoAgent = 3

// NoAgentError is the error for which [RequestCommand] exits with [ExitNoAgent].
type NoAgentError struct{ Err error }

func (e *NoAgentError) Error() string { return e.Err.Error() }
