package agents

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/fingerpost/fingerpost/internal/adminapi"
)

const (
	// Timeout bounds one request to an agent, unless the user chooses another limit.
	Timeout = 10 * time.Second
	// nextAttemptDelay is how long to wait for an agent before another one is tried too, when one response is enough.
	nextAttemptDelay = 2 * time.Second
	// maxRequests is the maximum number of concurrent requests.
	maxRequests = 16
	// maxAttempts is the maximum number of agents that are tried when one response is enough.
	maxAttempts = 5
)

// request is a request that a view sends to agents.
type request struct {
	*View
	endpoint *adminapi.Endpoint
	query    url.Values
	// The copies of a request share these fields.
	responder *atomic.Pointer[Agent] // the first agent that responded
	warned    map[string]bool        // by node; only for the goroutine of [View.Do]
}

func (v *View) newRequest(e *adminapi.Endpoint, query url.Values) request {
	return request{View: v, endpoint: e, query: query, responder: &atomic.Pointer[Agent]{}, warned: map[string]bool{}}
}

// with returns a copy of the request with a query parameter set.
func (r request) with(name, value string) request {
	query := url.Values{}
	maps.Copy(query, r.query)
	query.Set(name, value)
	r.query = query
	return r
}

// warn reports an agent that did not respond, unless the caller canceled the request. It returns the error to use if no
// other agent responds either.
func (r request) warn(ctx context.Context, a Agent, err error) error {
	if r.Warn != nil && !r.warned[a.Node] && !errors.Is(ctx.Err(), context.Canceled) {
		r.warned[a.Node] = true
		r.Warn(describeUnread(a, err))
	}
	return fmt.Errorf("no agent responded; node %s: %w", a.Node, err)
}

// reply is the decoded response of an agent.
type reply[T any] struct {
	from  Agent
	value T
}

// askOne queries an agent. Every response passes through the endpoint's filters here, so no strategy sees data of
// other namespaces.
func askOne[T any](ctx context.Context, r request, a Agent) (reply[T], error) {
	if a.Down != "" {
		return reply[T]{from: a}, errors.New(a.Down)
	}
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(r.Timeout, Timeout))
	defer cancel()
	e, result := r.endpoint, reply[T]{from: a}
	body, err := r.Client.Get(ctx, a, e.Path, r.query)
	if errors.Is(err, context.DeadlineExceeded) {
		err = errTimeout
	}
	if refused, ok := errors.AsType[*RefusedError](err); ok && refused.Text == adminapi.UnknownPath {
		err = fmt.Errorf("the agent is too old to serve %s: upgrade it", e.Path)
	}
	if err == nil && e.Trim != nil {
		body, err = e.Trim(body, r.Namespace)
	}
	if err == nil && r.Namespace != "" {
		body, err = e.Restrict(body, r.Namespace)
	}
	if err == nil {
		result.value, err = adminapi.Decode[T](body)
		r.responder.CompareAndSwap(nil, &a)
	}
	return result, err
}

// outcome is the result of [askOne].
type outcome[T any] struct {
	reply[T]
	err error
}

// askAny queries agents until one responds, ready agents first. It tries the next when one fails or is slow.
func askAny[T any](ctx context.Context, r request, all []Agent) (_ reply[T], failed error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	untried := readyFirst(all)[:min(len(all), maxAttempts)]
	outcomes := make(chan outcome[T], len(untried))
	for pending := 0; pending+len(untried) > 0; {
		var next <-chan time.Time
		if len(untried) > 0 {
			a := untried[0]
			untried, pending, next = untried[1:], pending+1, time.After(nextAttemptDelay)
			go func() {
				result, err := askOne[T](ctx, r, a)
				outcomes <- outcome[T]{result, err}
			}()
		}
		select {
		case <-next:
		case o := <-outcomes:
			if o.err == nil || isRefused(o.err) {
				return o.reply, o.err
			}
			pending--
			if failed = cmp.Or(failed, r.warn(ctx, o.from, o.err)); ctx.Err() != nil {
				return reply[T]{}, failed
			}
		}
	}
	return reply[T]{}, failed
}

// askAll queries the agents concurrently, and returns the successful responses in the order of the agents. It returns
// an error if all agents failed. Once an agent has responded, it does not wait long for the others; see [lostNodes].
func askAll[T any](ctx context.Context, r request, all []Agent) ([]reply[T], error) {
	results, errs := make([]reply[T], len(all)), make([]error, len(all))
	lost := newLostNodes(ctx, r.Client)
	if a := r.responder.Load(); a != nil {
		lost.learnFrom(*a)
	}
	var group errgroup.Group
	group.SetLimit(maxRequests)
	for i, a := range all {
		group.Go(func() error {
			ctx, done := lost.giveUp(ctx, a.Node, cmp.Or(r.Timeout, stragglerTimeout))
			defer done()
			if results[i], errs[i] = askOne[T](ctx, r, a); errs[i] == nil {
				lost.learnFrom(a)
			} else if cause := context.Cause(ctx); errors.Is(cause, errLostNode) || errors.Is(cause, errTimeout) {
				errs[i] = cause
			}
			return nil
		})
	}
	_ = group.Wait() // the errors are in errs
	lost.stop()
	var replies []reply[T]
	var refused, failed error
	for i, err := range errs {
		switch {
		case err == nil:
			replies = append(replies, results[i])
		case isRefused(err) && r.responder.Load() == nil: // the request is at fault
			refused = cmp.Or(refused, err)
		default:
			failed = cmp.Or(failed, r.warn(ctx, all[i], err))
		}
	}
	if len(replies) == 0 {
		return nil, cmp.Or(refused, failed)
	}
	return replies, nil
}

func isRefused(err error) bool {
	var refused *RefusedError
	return errors.As(err, &refused)
}

func readyFirst(all []Agent) []Agent {
	return slices.SortedStableFunc(slices.Values(all), compareHealth)
}

// except returns the agents on all nodes but one.
func except(all []Agent, node string) []Agent {
	return slices.DeleteFunc(slices.Clone(all), func(a Agent) bool { return a.Node == node })
}

// ErrForbidden is returned when a [View] that is restricted to one namespace cannot serve a request.
var ErrForbidden = errors.New("access is restricted to one namespace")

// RefusedError is an error message from an agent, such as "no such pod". A [Client] returns it for any HTTP status
// other than 200.
type RefusedError struct{ Text string }

func (e *RefusedError) Error() string { return e.Text }

// ErrNoExec is returned by a [Client] if the user lacks the RBAC permissions to list the agents' pods or exec into them.
var ErrNoExec = errors.New("no permission to exec into the agents' pods")
