//go:build integration

package detection_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// client is one gRPC channel or HTTP/1.1 client of a pod.
type client struct {
	w       *world
	from    *testbed.TLSPod
	address string
	// mayPause is set if the channel is idle between two calls whenever the machine is slow.
	mayPause bool

	// mu guards the fields below.
	mu                 sync.Mutex
	direct, redirected int       // connections
	redirectedAt       time.Time // the last connection
	answers            []string  // the pod of each successful call
	errors             []error
}

func (c *client) String() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return fmt.Sprintf("%d direct and %d redirected connections, %d answers, errors %v",
		c.direct, c.redirected, len(c.answers), c.errors)
}

func (c *client) dial(ctx context.Context, _ string) (net.Conn, error) {
	conn, err := c.from.Network.Dial(ctx, "tcp", c.address)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if conn.LocalAddr().(*net.TCPAddr).IP.IsLoopback() {
		c.redirected++
		c.redirectedAt = time.Now()
	} else {
		c.direct++
	}
	return conn, nil
}

func (c *client) record(pod string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		c.errors = append(c.errors, err)
	} else {
		c.answers = append(c.answers, pod)
	}
}

// recentPods returns how many pods have answered the last n calls, or 0 if there were fewer calls.
func (c *client) recentPods(n int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.answers) < n {
		return 0
	}
	return len(slices.Compact(slices.Sorted(slices.Values(c.answers[len(c.answers)-n:]))))
}

// run uses a channel in the background, and closes it.
func (c *client) run(use func(*grpc.ClientConn)) *client {
	conn := testbed.Dial(c.w.T, "passthrough:///"+c.address, grpc.WithContextDialer(c.dial))
	c.w.clients.Go(func() {
		defer conn.Close()
		use(conn)
	})
	return c
}

func (c *client) call(conn *grpc.ClientConn) { c.callMethod(conn, say) }

func (c *client) callMethod(conn *grpc.ClientConn, method string) {
	ctx, cancel := context.WithTimeout(context.Background(), testbed.Timeout)
	defer cancel()
	var answer wrapperspb.StringValue
	err := conn.Invoke(ctx, method, wrapperspb.String(""), &answer)
	c.record(answer.Value, err)
}

func (c *client) keepCalling(pause time.Duration) *client {
	return c.run(func(conn *grpc.ClientConn) {
		for c.call(conn); c.w.pause(pause); {
			c.call(conn)
		}
	})
}

// keepBusy starts each call as soon as it can, or keeps a stream open.
func (c *client) keepBusy(b busyChannel) *client {
	c.mayPause = b.workers > 0
	return c.run(func(conn *grpc.ClientConn) {
		var calls sync.WaitGroup
		defer calls.Wait()
		if b.workers == 0 {
			calls.Go(func() { c.record("", c.stream(conn, transfer{method: idleWatch})) })
			for c.w.pause(100*time.Millisecond + b.pause) {
				c.call(conn)
			}
		}
		for i := range b.workers {
			pause := b.pause * time.Duration(min(i, 1)) // the first never pauses
			calls.Go(func() {
				for c.w.pause(pause) {
					c.callMethod(conn, think)
				}
			})
		}
	})
}

func (c *client) transfer(x transfer) *client {
	return c.run(func(conn *grpc.ClientConn) {
		for range x.earlier {
			c.call(conn)
		}
		c.record("", c.stream(conn, x))
	})
}

func (c *client) stream(conn *grpc.ClientConn, x transfer) error {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Minute)
	defer cancel()
	s, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, x.method)
	if err != nil {
		return err
	}
	// A failed send shows its cause in RecvMsg.
	err = s.SendMsg(wrapperspb.String(fmt.Sprint(x.size, int64(x.gap))))
	for x.method == upload && err == nil && c.w.pause(x.gap) {
		err = s.SendMsg(wrapperspb.String(strings.Repeat("x", x.size)))
	}
	_ = s.CloseSend()
	for {
		if err := s.RecvMsg(&wrapperspb.StringValue{}); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// keepRequesting makes HTTP/1.1 requests on one connection.
func (c *client) keepRequesting() *client {
	dial := func(ctx context.Context, _, address string) (net.Conn, error) { return c.dial(ctx, address) }
	h := &http.Client{Timeout: testbed.Timeout, Transport: &http.Transport{DialContext: dial}}
	get := func() (string, error) {
		response, err := h.Get("http://" + c.address)
		if err != nil {
			return "", err
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		return string(body), err
	}
	c.w.clients.Go(func() {
		defer h.CloseIdleConnections()
		for c.record(get()); c.w.pause(500 * time.Millisecond); {
			c.record(get())
		}
	})
	return c
}
