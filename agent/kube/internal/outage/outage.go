// Package outage decides when an agent sends requests while the API server does not serve it.
//
//	a request fails ──▶ outage ──▶ one watch at a time takes its turn, about once a second
//	                      │
//	                      ├── a request succeeds: all watches go on at once
//	                      └── another agent was served ([Outage.Hint]): the next turn begins at once
//
// So the watches of an agent continue soon after an outage, and thousands of agents send few
// requests meanwhile.
package outage

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/fingerpost/fingerpost/internal/notify"
)

const (
	// MeanPause is the mean pause between two requests of an agent during an outage. The
	// longest pause is one and a half times as long.
	MeanPause = time.Second
	// startTime is how long an API server may refuse requests after it has begun to answer. It
	// answers 401, 403, 429 or 500 until it has read its accounts, roles and objects.
	startTime = 30 * time.Second
	// announceAfter is how long an outage lasts at least that other agents hear of. Shorter
	// ones concern a connection, or this agent alone.
	announceAfter = 2 * time.Second
	// hintInterval is the shortest time between two hints that count.
	hintInterval = 5 * time.Second
	// slowRequest is how long a request may take before a hint ends it.
	slowRequest = time.Second
)

// Outage is a time in which the API server does not serve the agent. Its methods are safe for
// concurrent use.
type Outage struct {
	// announce is called when this agent is served again, and has not heard of another one.
	announce func(at time.Time)
	turn     chan struct{} // capacity 1; held by the watch that sends the next request
	hints    chan struct{} // capacity 1; ends the pause before that request

	// mu protects the fields below.
	mu     sync.Mutex
	over   chan struct{} // closed when the outage is over; nil if there is none
	began  time.Time     // when the last outage began
	first  bool          // no other agent was served in that outage, as far as this one knows
	failed time.Time     // when the API server last could not be reached
	served time.Time     // when a request last succeeded after an outage
	hinted time.Time     // when the last hint came that counted
	sent   time.Time     // when the request of the watch that has its turn was sent
	cancel func()        // ends that request; nil if there is none
}

// New returns an Outage that has not begun. It calls announce when an outage ends that other
// agents may have as well, unless another agent was served first. A nil announce is not called.
func New(announce func(at time.Time)) *Outage {
	return &Outage{announce: announce, turn: make(chan struct{}, 1), hints: make(chan struct{}, 1)}
}

// Retry calls request until the API server serves it, and returns the last error, or that of
// ctx. It calls onError with each error before. The context of a request ends with the request.
func (o *Outage) Retry(ctx context.Context, onError func(error), request func(context.Context) error) error {
	sent := time.Now()
	err := request(ctx)
	for {
		if ctx.Err() != nil && isUnavailable(err) {
			return ctx.Err()
		}
		over, first := o.record(sent, err)
		if first && o.announce != nil {
			o.announce(time.Now())
		}
		if over == nil {
			return err
		}
		onError(err)
		select {
		case <-over:
			sent = time.Now()
			err = request(ctx)
		case o.turn <- struct{}{}:
			sent, err = o.takeTurn(ctx, over, request)
			<-o.turn
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// takeTurn pauses, and sends a request. It returns when the request was sent, and its error.
func (o *Outage) takeTurn(ctx context.Context, over <-chan struct{}, request func(context.Context) error) (time.Time, error) {
	select {
	case <-time.After(MeanPause/2 + rand.N(MeanPause)):
	case <-over:
	case <-o.hints:
	case <-ctx.Done():
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	sent := time.Now()
	o.mu.Lock()
	o.sent, o.cancel = sent, cancel
	o.mu.Unlock()
	err := request(ctx)
	o.mu.Lock()
	o.cancel = nil
	o.mu.Unlock()
	return sent, err
}

var closed = func() chan struct{} { c := make(chan struct{}); close(c); return c }()

// record notes the result of a request. If the request has to be sent again, it returns a
// channel that is closed when the outage is over, else nil. It reports whether an outage has
// ended of which other agents have to hear.
func (o *Outage) record(sent time.Time, err error) (over <-chan struct{}, announce bool) {
	now := time.Now()
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case isUnavailable(err):
		o.failed = now
	case !isRefusal(err) || now.Sub(o.failed) > startTime:
		return nil, o.endLocked(now)
	}
	if o.served.After(sent) {
		return closed, false // meanwhile another request has succeeded
	}
	if o.over == nil {
		o.over, o.began, o.first = make(chan struct{}), now, true
	}
	return o.over, false
}

// endLocked ends the outage, if there is one, and reports whether other agents have to hear of
// that. mu must be held.
func (o *Outage) endLocked(now time.Time) (announce bool) {
	if o.over == nil {
		return false
	}
	close(o.over)
	o.over, o.served = nil, now
	select {
	case <-o.hints:
	default:
	}
	// Requests that were only refused concern this agent alone.
	return o.first && now.Sub(o.began) >= announceAfter && !o.failed.Before(o.began)
}

// Hint says that the API server has served another agent. During an outage this agent then
// sends its next request within the time spread. A wrong hint costs one request, and hints
// count once in some seconds. Hint reports whether this one counts.
func (o *Outage) Hint(spread time.Duration) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := time.Now()
	if o.over == nil || !o.hinted.IsZero() && now.Sub(o.hinted) < hintInterval {
		return false
	}
	o.hinted, o.first = now, false
	over := o.over
	time.AfterFunc(rand.N(spread+1), func() { o.tryNow(over) })
	return true
}

// tryNow ends the pause before the next request of the outage, or a request that hangs.
func (o *Outage) tryNow(over chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.over != over {
		return
	}
	if o.cancel != nil {
		if time.Since(o.sent) < slowRequest {
			return // this request has the answer
		}
		o.cancel()
	}
	notify.Wake(o.hints)
}

// HasJustEnded reports whether the API server may still be starting after an outage. The
// requests of many agents are spread then: they did not notice the end together.
func (o *Outage) HasJustEnded() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return !o.served.IsZero() && time.Since(o.served) < startTime
}

// isUnavailable reports whether the error means that the API server cannot be reached or does
// not serve yet, whatever the resource.
func isUnavailable(err error) bool {
	switch statusCode(err) {
	case http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return true
	case 0:
		var request *url.Error
		var connection *net.OpError
		return errors.As(err, &request) || errors.As(err, &connection) ||
			errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, io.ErrUnexpectedEOF)
	}
	return false
}

// isRefusal reports whether the error may be that of an API server that is starting.
func isRefusal(err error) bool {
	switch statusCode(err) {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusTooManyRequests, http.StatusInternalServerError:
		return true
	}
	return false
}

// statusCode returns 0 if the error is no answer of the API server.
func statusCode(err error) int32 {
	var status apierrors.APIStatus
	if !errors.As(err, &status) {
		return 0
	}
	return status.Status().Code
}
