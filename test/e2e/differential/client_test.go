//go:build integration

package differential_test

import (
	"context"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding"
	_ "google.golang.org/grpc/encoding/gzip"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

const shortDeadline = 250 * time.Millisecond

// client is an application that is unaware of sidecars. It uses the first address that accepts a connection.
type client struct {
	network   *harness.Network
	service   *service
	addresses []string
	grpc      *grpc.ClientConn
	http      *http.Transport
	// wasSilent is set if an overloaded machine delayed the first bytes of a connection by a second.
	wasSilent *atomic.Bool
}

func newClient(network *harness.Network, s *service, addresses []string) *client {
	cl := &client{network: network, service: s, addresses: addresses, wasSilent: &atomic.Bool{}}
	var err error
	cl.grpc, err = grpc.NewClient("passthrough:///"+s.authority(),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return cl.dial(ctx) }),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 300 * time.Millisecond, Multiplier: 1, MaxDelay: time.Second},
			MinConnectTimeout: testbed.Timeout,
		}))
	if err != nil {
		panic(err) // the options are constant
	}
	cl.http = &http.Transport{
		MaxIdleConnsPerHost: 1,
		DialContext:         func(ctx context.Context, _, _ string) (net.Conn, error) { return cl.dial(ctx) },
	}
	return cl
}

// dial tries the addresses in turn. gRPC's pick_first would race them, and choose a later one on a slow machine.
func (cl *client) dial(ctx context.Context) (conn net.Conn, err error) {
	for _, addr := range cl.addresses {
		start := time.Now()
		if conn, err = cl.network.Dial(ctx, "tcp", addr); err == nil {
			return watchedConn{conn, sync.OnceFunc(func() {
				if time.Since(start) >= time.Second {
					cl.wasSilent.Store(true)
				}
			})}, nil
		}
	}
	return nil, err
}

type watchedConn struct {
	net.Conn
	wrote func()
}

func (c watchedConn) Write(b []byte) (int, error) {
	defer c.wrote()
	return c.Conn.Write(b)
}

// fresh returns a client like cl that has no connections yet.
func (cl *client) fresh() *client {
	next := newClient(cl.network, cl.service, cl.addresses)
	next.wasSilent = cl.wasSilent
	return next
}

func (cl *client) close() {
	cl.grpc.Close()
	cl.http.CloseIdleConnections()
}

// doAll makes all copies of a call.
func (cl *client) doAll(ctx context.Context, c call) []outcome {
	if c.NewConnection {
		cl = cl.fresh()
		defer cl.close()
	}
	outcomes := make([]outcome, max(1, c.Parallel))
	var copies sync.WaitGroup
	for i := range outcomes {
		copies.Go(func() { outcomes[i] = cl.do(ctx, c) })
	}
	copies.Wait()
	return outcomes
}

func (cl *client) do(ctx context.Context, c call) (o outcome) {
	start, timeout := time.Now(), testbed.Timeout
	if c.Expires {
		timeout = shortDeadline
	} else if c.pause != nil {
		timeout *= 5 // it stays open during other waits
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	c.ID = cl.service.attempts.newCall()
	if c.Kind.isGRPC() {
		o = callGRPC(ctx, cl.grpc, cl.service.grpcName, c)
	} else if c.Kind != rawTCP {
		o = callHTTP(ctx, cl.http, cl.service.authority(), c)
	} else if conn, err := cl.dial(ctx); err != nil {
		o = connectionFailure(ctx, err)
	} else {
		o = callTCP(ctx, conn, c)
	}
	o.attempts, o.took = cl.service.attempts.of(c.ID), time.Since(start)
	return o
}

// hold starts a conversation, and returns after its first response or its failure. finish completes it.
func (cl *client) hold(ctx context.Context, c call) (finish func() outcome) {
	var o outcome
	paused, resume, done := make(chan struct{}), make(chan struct{}), make(chan struct{})
	c.pause = func() {
		close(paused)
		select {
		case <-resume:
		case <-ctx.Done():
		}
	}
	go func() {
		defer close(done)
		o = cl.do(ctx, c)
	}()
	select {
	case <-paused:
	case <-done:
	}
	return func() outcome {
		close(resume)
		<-done
		return o
	}
}

// customEncoding is a compression that only the clients and servers know.
const customEncoding = "custom"

type customCompressor struct{ io.Writer }

func init() { encoding.RegisterCompressor(customCompressor{}) }

func (customCompressor) Name() string { return customEncoding }
func (customCompressor) Close() error { return nil }
func (customCompressor) Compress(w io.Writer) (io.WriteCloser, error) {
	return customCompressor{w}, nil
}
func (customCompressor) Decompress(r io.Reader) (io.Reader, error) { return r, nil }
