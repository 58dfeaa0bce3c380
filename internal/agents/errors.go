package agents

import "errors"

// ErrForbidden is returned when a [View] that is restricted to one namespace cannot serve a request.
var ErrForbidden = errors.New("access is restricted to one namespace")

// RefusedError is an error message from an agent, such as "no such pod". A [Client] returns it for any HTTP status
// other than 200.
type RefusedError struct{ Text string }

func (e *RefusedError) Error() string { return e.Text }

// ErrNoExec is returned by a [Client] if the user lacks the RBAC permissions to list the agents' pods or exec into them.
var ErrNoExec = errors.New("no permission to exec into the agents' pods")
