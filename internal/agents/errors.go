package agents

import "errors"

// ErrForbidden says that a [View] of one namespace does not answer a question.
var ErrForbidden = errors.New("only objects of one namespace are shown")

// RefusedError is the error text with which an agent answered, such as that there is no such pod. A [Client]
// returns it if the agent answered with another HTTP status than 200.
type RefusedError struct{ Text string }

func (e *RefusedError) Error() string { return e.Text }
