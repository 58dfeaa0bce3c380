//go:build integration

package proxyless_test

import (
	"context"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/test/e2e/internal/grpcworker"
)

const (
	callPace = 90 * time.Millisecond
	// patience is how long a caller waits for a call before it makes the next, so that one call cannot hold up a round.
	patience = 2 * time.Second
	users    = 7 // values of x-user
)

// result is a unary call, or the end of a stream.
type result struct {
	grpcworker.Response
	step     int // in which a call began, or a stream ended; 0 is before the first
	user     int
	kind     callKind // empty for a stream
	took     time.Duration
	streamTo string // the pod of a stream that had reached one
}

// isExpected reports whether a pod responded as it was asked to. The text then is its name.
func (r result) isExpected() bool {
	if r.kind == missingCall {
		return r.Code == codes.NotFound
	}
	return r.Code == codes.OK
}

// caller plays the client of a history on a worker.
type caller struct {
	service *service
	worker  *grpcworker.Worker

	// mu guards the fields below.
	mu         sync.Mutex
	target     string
	step       int
	calls      []result
	streamEnds []result
}

func (c *caller) locked(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

func (c *caller) currentTarget() (target string) {
	c.locked(func() { target = c.target })
	return target
}

func (c *caller) callCount() (n int) {
	c.locked(func() { n = len(c.calls) })
	return n
}

// repeatSequence makes calls until ctx ends or the worker exits.
func (c *caller) repeatSequence(ctx context.Context) {
	pace := time.NewTicker(callPace)
	defer pace.Stop()
	sequence, together := c.service.sequence, 1
	if c.service.isBatch {
		together = len(sequence)
	}
	var calling sync.WaitGroup
	defer calling.Wait()
	for made := 0; ctx.Err() == nil && !notify.IsClosed(c.worker.Exited); made += together {
		ended := make(chan struct{}, together)
		for n := made; n < made+together; n++ {
			wait := c.startCall(sequence[n%len(sequence)], n%users)
			calling.Go(func() {
				wait()
				ended <- struct{}{}
			})
		}
		for range together {
			select {
			case <-ended:
			case <-time.After(patience):
			}
			<-pace.C
		}
	}
}

// startCall starts a unary call, and returns a function that waits for it and records it.
func (c *caller) startCall(kind callKind, user int) (wait func()) {
	grpcService := c.service.grpcServices()[0]
	if kind == extraCall {
		grpcService = c.service.grpcServices()[1]
	}
	call := result{user: user, kind: kind}
	c.locked(func() { call.step = c.step })
	began := time.Now()
	responses := c.worker.Send("unary", c.currentTarget(), "/"+grpcService+"/Say",
		"x-kind="+string(kind), fmt.Sprint("x-user=", user))
	return func() {
		if r, ok := c.worker.Next(responses); ok {
			call.Response, call.took = r, time.Since(began)
			c.locked(func() { c.calls = append(c.calls, call) })
		}
	}
}

// keepStream keeps one stream open until ctx ends or the worker exits.
func (c *caller) keepStream(ctx context.Context) {
	for notify.Sleep(ctx, callPace) {
		responses := c.worker.Send("watch", c.currentTarget(), "/"+c.service.grpcServices()[0]+"/Watch")
		var end result
		for end.Code == codes.OK {
			select {
			case end.Response = <-responses:
			case <-c.worker.Exited:
				return
			case <-ctx.Done():
				return
			}
			if end.Code == codes.OK {
				end.streamTo = end.Text
			}
		}
		c.locked(func() {
			end.step = c.step
			c.streamEnds = append(c.streamEnds, end)
		})
	}
}
