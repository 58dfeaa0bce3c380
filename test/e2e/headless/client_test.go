//go:build integration

package headless_test

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/grpcworker"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

const deadline = 2 * time.Second

// client calls one target at a steady rate, without waiting for the responses.
type client struct {
	w      *world
	worker *grpcworker.Worker
	target string

	// mu guards the fields below.
	mu       sync.Mutex
	calls    []*call
	alias    string // replaces target, so that the worker opens another channel
	isPaused bool
}

type call struct {
	grpcworker.Response // its text is the name of a pod, unless the call has failed
	began, ended        time.Time
	isDone              bool
}

// startClient returns once a call has succeeded. Earlier calls are not recorded.
func (w *world) startClient(l library, p path, target string, every time.Duration) *client {
	c := w.connectClient(l, p, target)
	c.start(every)
	return c
}

// connectClient is like startClient, but makes no further calls.
func (w *world) connectClient(l library, p path, target string) *client {
	c := &client{w: w, worker: w.worker(l, p), target: target}
	rig.Eventually(w.t, testbed.Timeout, func() error {
		if r := c.call(); r.Code != codes.OK {
			return fmt.Errorf("%s: %s: %s", c, r.Code, r.Text)
		}
		return nil
	})
	return c
}

func (c *client) start(every time.Duration) {
	var running sync.WaitGroup
	running.Go(func() { c.repeat(c.w.t.Context(), every, &running) })
	c.w.t.Cleanup(running.Wait)
}

// switchTo makes further calls on a new channel.
func (c *client) switchTo(alias string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.alias = alias
	c.isPaused = false
}

func (c *client) pause() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isPaused = true
}

func (c *client) String() string { return c.worker.Name + " to " + c.target }

func (c *client) call() grpcworker.Response {
	c.mu.Lock()
	target := cmp.Or(c.alias, c.target)
	c.mu.Unlock()
	r, ok := c.worker.Next(c.worker.Send("unary", target, method))
	if !ok {
		return grpcworker.Response{Code: codes.Aborted, Text: "the client has exited"}
	}
	return r
}

func (c *client) repeat(ctx context.Context, every time.Duration, running *sync.WaitGroup) {
	for ; ctx.Err() == nil; time.Sleep(every) {
		c.mu.Lock()
		if c.isPaused {
			c.mu.Unlock()
			continue
		}
		next := &call{began: time.Now()}
		c.calls = append(c.calls, next)
		running.Go(func() {
			r := c.call()
			c.mu.Lock()
			defer c.mu.Unlock()
			next.Response, next.isDone, next.ended = r, true, time.Now()
		})
		c.mu.Unlock()
	}
}

// between waits for the calls that began in a period, and returns their outcome.
func (c *client) between(from, to time.Time) (o outcome) {
	rig.Eventually(c.w.t, testbed.Timeout, func() error {
		c.mu.Lock()
		defer c.mu.Unlock()
		o = outcome{byPod: map[string]int{}}
		var firstFailure *call
		for _, call := range c.calls {
			switch {
			case call.began.Before(from) || !call.began.Before(to):
				continue
			case !call.isDone:
				return fmt.Errorf("a call of %s has not ended", c)
			case call.Code == codes.OK:
				o.byPod[call.Text]++
			default:
				if firstFailure == nil {
					firstFailure = call
				} else if call.began.Before(firstFailure.ended) {
					o.failedTogether++
				}
				o.failed = append(o.failed, fmt.Sprintf("%.1fs %s: %.80s", call.began.Sub(from).Seconds(), call.Code, call.Text))
			}
			o.calls++
			o.timeline += call.symbol()
		}
		return nil
	})
	return o
}

// ended returns the calls that have ended, in the order in which they began.
func (c *client) ended() (calls []call) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, call := range c.calls {
		if call.isDone {
			calls = append(calls, *call)
		}
	}
	return calls
}

func (c *client) since(from time.Time) outcome { return c.between(from, time.Now()) }

// next returns the outcome of at least n further calls.
func (c *client) next(n int) outcome {
	from := time.Now()
	rig.Eventually(c.w.t, testbed.Timeout, func() error {
		c.mu.Lock()
		defer c.mu.Unlock()
		if len(c.calls) < n || c.calls[len(c.calls)-n].began.Before(from) {
			return fmt.Errorf("%s has not made %d calls", c, n)
		}
		return nil
	})
	return c.since(from)
}

// waitAnsweredBy waits until a run of calls reaches exactly these pods, without a failure.
func (c *client) waitAnsweredBy(pods ...string) {
	c.w.t.Helper()
	rig.Eventually(c.w.t, testbed.Timeout, func() error {
		o := c.next(10 * len(pods))
		if len(o.failed) > 0 || len(o.byPod) != len(pods) || slices.ContainsFunc(pods, func(pod string) bool { return o.byPod[pod] == 0 }) {
			return fmt.Errorf("%s: %s, want %v", c, o, pods)
		}
		return nil
	})
}

type outcome struct {
	calls  int
	byPod  map[string]int
	failed []string
	// failedTogether counts the failed calls that began while the first one was in flight.
	failedTogether int
	timeline       string // with a [call.symbol] for each call
}

// symbol returns a dot for a call that has succeeded, and otherwise the first letter of its status.
func (c *call) symbol() string {
	if c.Code == codes.OK {
		return "."
	}
	return c.Code.String()[:1]
}

func (o outcome) String() string {
	return fmt.Sprintf("%d of %d calls failed %q, and the others reached %v", len(o.failed), o.calls, o.failed[:min(len(o.failed), 2)], o.byPod)
}
