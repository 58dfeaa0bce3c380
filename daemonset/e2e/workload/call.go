package main

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/demo"
)

// caller continuously makes unary calls and keeps streams open.
type caller struct {
	*out
	services       []string // each optionally followed by @HOST:PORT
	timeout, every time.Duration

	unary, failed, messages, cut, open, slowest atomic.Int64

	answered sync.Map // [2]string{target, serving pod} to *atomic.Int64
}

func newCaller(o *out, timeout, every time.Duration) *caller {
	return &caller{out: o, timeout: timeout, every: every}
}

// run makes calls until ctx is canceled, then waits for in-flight calls.
func (c *caller) run(ctx context.Context, target string, callers, redialers, streams int) error {
	conns := map[string]*grpc.ClientConn{}
	defer func() {
		for _, conn := range conns {
			_ = conn.Close()
		}
	}()
	var all sync.WaitGroup
	for _, what := range c.services {
		service, at, ok := strings.Cut(what, "@")
		if !ok {
			at = target
		}
		conn := conns[at]
		if conn == nil {
			var err error
			if conn, err = dial(at); err != nil {
				return err
			}
			conns[at] = conn
		}
		for range callers {
			all.Go(func() { c.repeat(ctx, func() { c.say(conn, what, service) }) })
		}
		for range redialers {
			all.Go(func() { c.repeat(ctx, func() { c.redial(at, what, service) }) })
		}
		for range streams {
			all.Go(func() { c.repeat(ctx, func() { c.chat(ctx, conn, service) }) })
		}
	}
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for ctx.Err() == nil {
		select {
		case <-tick.C:
			c.tally()
		case <-ctx.Done():
		}
	}
	all.Wait()
	c.tally()
	return nil
}

// dial returns a channel to HOST:PORT, or to all addresses of dns:///HOST:PORT.
func dial(target string) (*grpc.ClientConn, error) {
	plaintext := grpc.WithTransportCredentials(insecure.NewCredentials())
	if strings.HasPrefix(target, "dns:///") {
		return grpc.NewClient(target, plaintext, grpc.WithDisableServiceConfig(),
			grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"round_robin": {}}]}`))
	}
	// Reconnect quickly to a sidecar that is still starting. The timeout is gRPC's default.
	return grpc.NewClient("passthrough:"+target, plaintext,
		grpc.WithConnectParams(grpc.ConnectParams{MinConnectTimeout: 20 * time.Second}))
}

// redial makes a unary call on a new connection.
func (c *caller) redial(target, what, service string) {
	conn, err := grpc.NewClient("passthrough:"+target, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		panic(err) // run has dialed the same target
	}
	defer conn.Close()
	c.say(conn, what, service)
}

func (c *caller) repeat(ctx context.Context, f func()) {
	tick := time.NewTicker(c.every)
	defer tick.Stop()
	for ctx.Err() == nil {
		f()
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
}

// say makes a unary call. The call continues when the client stops, so that its result is counted.
func (c *caller) say(conn *grpc.ClientConn, what, service string) {
	ctx, cancel := context.WithTimeout(context.Background(), c.timeout)
	defer cancel()
	start := time.Now()
	answer, err := demo.Say(ctx, conn, service)
	took := time.Since(start).Milliseconds()
	if err != nil {
		c.failed.Add(1)
		c.write(failure("unary", service, "", took, err))
		return
	}
	pod, _, _ := strings.Cut(answer, ": ")
	c.answer(what, pod)
	c.succeed(took)
}

// answer counts a response from pod.
func (c *caller) answer(what, pod string) {
	n, _ := c.answered.LoadOrStore([2]string{what, pod}, new(atomic.Int64))
	n.(*atomic.Int64).Add(1)
}

// succeed counts a successful unary call. took is in milliseconds.
func (c *caller) succeed(took int64) {
	c.unary.Add(1)
	for old := c.slowest.Load(); took > old && !c.slowest.CompareAndSwap(old, took); old = c.slowest.Load() {
	}
}

// chat opens a stream and exchanges messages until it breaks or ctx is canceled.
func (c *caller) chat(ctx context.Context, conn *grpc.ClientConn, service string) {
	own, cancel := context.WithCancel(context.Background())
	defer cancel()
	whole, end := context.WithCancel(ctx)
	defer end()
	start, server := time.Now(), ""
	broken := func(err error) {
		c.cut.Add(1)
		c.write(failure("stream", service, server, time.Since(start).Milliseconds(), err))
	}
	s, err := demo.Chat(own, conn, service)
	if err != nil {
		broken(err)
		return
	}
	c.open.Add(1)
	defer c.open.Add(-1)
	c.repeat(whole, func() {
		// Treat a missing response as a broken stream.
		late := time.AfterFunc(c.timeout, cancel)
		answer, err := s.Ask("still there?")
		if err == nil {
			server, _, _ = strings.Cut(answer, ": ")
			c.messages.Add(1)
		} else {
			if !late.Stop() {
				err = status.Errorf(codes.DeadlineExceeded, "no response on the stream for %v", c.timeout)
			}
			broken(err)
			end()
		}
		late.Stop()
	})
}

func failure(kind, service, server string, ms int64, err error) Line {
	st := status.Convert(err)
	return Line{Kind: kind, Service: service, Server: server, Millis: ms, Code: st.Code().String(), Message: st.Message()}
}

func (c *caller) tally() {
	answers, answered := map[string]map[string]int64{}, map[string][]string{}
	for k, n := range c.answered.Range {
		key := k.([2]string)
		if answers[key[0]] == nil {
			answers[key[0]] = map[string]int64{}
		}
		answers[key[0]][key[1]] = n.(*atomic.Int64).Load()
	}
	for what, pods := range answers {
		answered[what] = slices.Sorted(maps.Keys(pods))
	}
	c.write(Line{Kind: "tally", Tally: &Tally{
		Unary: c.unary.Load(), Failed: c.failed.Load(), Messages: c.messages.Load(),
		Cut: c.cut.Load(), Open: c.open.Load(), SlowestMillis: c.slowest.Swap(0), Answered: answered, Answers: answers,
	}})
}
