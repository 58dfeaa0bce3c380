package main

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/daemonset/e2e/internal/traffic"
	"github.com/fingerpost/fingerpost/demo"
)

// caller continuously makes unary calls and keeps streams open.
type caller struct {
	*traffic.Recorder
	services       []string // each optionally followed by @HOST:PORT
	streamTo       string   // if set, the only service that gets streams
	firstCalls     []string // SERVICE@HOST:PORT, each of which gets one call
	tcpTargets     []string // HOST:PORT, each of which gets new connections and a lasting one
	timeout, every time.Duration
}

func newCaller(o *traffic.Recorder, timeout, every time.Duration) *caller {
	return &caller{Recorder: o, timeout: timeout, every: every}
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
		if c.streamTo != "" && c.streamTo != service {
			continue
		}
		for range streams {
			all.Go(func() { c.repeat(ctx, func() { c.chat(ctx, conn, service) }) })
		}
	}
	for _, at := range c.tcpTargets {
		all.Go(func() { c.repeat(ctx, func() { c.redialTCP(at) }) })
		all.Go(func() { c.chatTCP(ctx, at) })
	}
	if len(c.firstCalls) > 0 {
		all.Go(func() { c.makeFirstCalls(ctx) })
	}
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for ctx.Err() == nil {
		select {
		case <-tick.C:
			c.WriteTally()
		case <-ctx.Done():
		}
	}
	all.Wait()
	c.WriteTally()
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
		panic(err) // the target is malformed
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
	end := c.BeginCall(service)
	answer, err := demo.Say(ctx, conn, service)
	if err == nil {
		pod, _, _ := strings.Cut(answer, ": ")
		c.AddAnswer(what, pod)
	}
	end(err)
}

// chat opens a stream and exchanges messages until it breaks or ctx is canceled.
func (c *caller) chat(ctx context.Context, conn *grpc.ClientConn, service string) {
	own, cancel := context.WithCancel(context.Background())
	defer cancel()
	whole, stop := context.WithCancel(ctx)
	defer stop()
	var stream *demo.Stream
	var server string
	// The first exchange includes opening the stream, which can hang too.
	exchange := func() error {
		if stream == nil {
			opened, err := demo.Chat(own, conn, service)
			if err != nil {
				return err
			}
			stream = opened
			c.AddOpen(1)
		}
		answer, err := stream.Ask("still there?")
		server, _, _ = strings.Cut(answer, ": ")
		return err
	}
	c.repeat(whole, func() {
		end := c.BeginMessage(service, server)
		// Treat a missing response as a broken stream.
		late := time.AfterFunc(c.timeout, cancel)
		err := exchange()
		if !late.Stop() {
			err = status.Errorf(codes.DeadlineExceeded, "no response on the stream for %v", c.timeout)
		}
		end(err)
		if err != nil {
			stop()
		}
	})
	if stream != nil {
		c.AddOpen(-1)
	}
}

// firstCallInterval is shorter than any gap between two agents.
const firstCallInterval = 700 * time.Millisecond

// makeFirstCalls calls each of c.firstCalls once, until ctx is canceled. Running out of targets counts as a failed call,
// so that a test cannot pass without first calls.
func (c *caller) makeFirstCalls(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	tick := time.NewTicker(firstCallInterval)
	defer tick.Stop()
	for _, what := range c.firstCalls {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		service, at, _ := strings.Cut(what, "@")
		running.Go(func() { c.redial(at, "first calls", service) })
	}
	c.BeginCall("")(errors.New("no unused target is left"))
}
