package connectivity

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/demo"
)

const (
	// callTimeout bounds one try of a call, and tryInterval is the time between two.
	callTimeout = 5 * time.Second
	tryInterval = 250 * time.Millisecond
	// maxError is the length to which errors are cut. The kubelet keeps 4,096 bytes of a termination message.
	maxError = 500
)

// Call is a call that a client makes.
type Call struct {
	Path   string `json:"path"`
	Target string `json:"target"` // as gRPC dials it
	// Authority is the :authority of the call; empty: that of the target.
	Authority string `json:"authority,omitempty"`
	// ToSidecar requires that the kernel redirects the connection to the sidecar.
	ToSidecar bool `json:"toSidecar,omitempty"`
	// By is the pod that must answer; empty: any.
	By string `json:"by,omitempty"`
}

// Result is what became of a call.
type Result struct {
	Path string `json:"path"`
	By   string `json:"by,omitempty"` // the pod that answered
	// Millis is the duration of the call that was answered.
	Millis int64  `json:"millis,omitempty"`
	Error  string `json:"error,omitempty"` // empty if the call succeeded
	// PastSidecar is true if the call was answered, but its connection was not redirected.
	PastSidecar bool `json:"pastSidecar,omitempty"`
}

// Client makes each call until it succeeds, or until the timeout. The results are in the order of the calls.
func Client(ctx context.Context, calls []Call, timeout time.Duration) []Result {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	results := make([]Result, len(calls))
	var all sync.WaitGroup
	for i, c := range calls {
		all.Go(func() { results[i] = c.untilAnswered(ctx) })
	}
	all.Wait()
	return results
}

// untilAnswered returns the first success, else the last failure that is not due to the end of ctx.
func (c Call) untilAnswered(ctx context.Context) Result {
	tick := time.NewTicker(tryInterval)
	defer tick.Stop()
	var last Result
	for {
		r := c.try(ctx)
		if r.Error == "" {
			return r
		}
		if ctx.Err() == nil || last.Error == "" {
			last = r
		}
		select {
		case <-ctx.Done():
			return last
		case <-tick.C:
		}
	}
}

// try makes the call once, on a connection of its own.
func (c Call) try(ctx context.Context) Result {
	r := Result{Path: c.Path}
	var redirected atomic.Bool
	options := []grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy(),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
			if err == nil {
				redirected.Store(isRedirected(conn, address))
			}
			return conn, err
		}),
	}
	if !strings.HasPrefix(c.Target, "xds:") { // xDS is a service config
		options = append(options, grpc.WithDisableServiceConfig()) // else the connection waits for a TXT record
	}
	if c.Authority != "" {
		options = append(options, grpc.WithAuthority(c.Authority))
	}
	conn, err := grpc.NewClient(c.Target, options...)
	if err != nil {
		r.Error = err.Error()
		return r
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	start := time.Now()
	r.By, err = demo.Say(ctx, conn, Service)
	r.Millis = time.Since(start).Milliseconds()
	switch {
	case err != nil:
		s := status.Convert(err)
		r.Error = fmt.Sprintf("%s: %s", s.Code(), s.Message())
	case c.By != "" && r.By != c.By:
		r.Error = fmt.Sprintf("%s answered, and not %s", r.By, c.By)
	case c.ToSidecar && !redirected.Load():
		r.PastSidecar, r.Error = true, "it was answered, but the connection went past the sidecar"
	}
	if len(r.Error) > maxError {
		r.Error = r.Error[:maxError] + "…"
	}
	return r
}

// isRedirected reports whether the kernel sent a connection to the sidecar: its own end is then on loopback,
// though it was dialled to another address.
func isRedirected(conn net.Conn, dialled string) bool {
	host, _, err := net.SplitHostPort(dialled)
	local, ok := conn.LocalAddr().(*net.TCPAddr)
	return err == nil && ok && local.IP.IsLoopback() && !net.ParseIP(host).IsLoopback()
}
