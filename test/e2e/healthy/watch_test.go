//go:build integration

package healthy_test

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

const (
	// watchDeadline is the client's deadline, which is how a healthy watch ends. It also delays the exit of a server.
	watchDeadline = 2 * time.Second
	messagePause  = 100 * time.Millisecond
)

// watchesPerCaller is the number of concurrent watches, by the kind of their server.
var watchesPerCaller = map[kind]int{ordinary: 1, onlyWatched: 8}

func (l *workload) watchMethod() string { return "/" + l.grpcService() + "/Watch" }

// serveWatch sends messages until the client ends the stream.
func serveWatch(stream grpc.ServerStream) error {
	if err := stream.RecvMsg(&wrapperspb.StringValue{}); err != nil {
		return err
	}
	for {
		if err := stream.SendMsg(wrapperspb.String("change")); err != nil {
			return err
		}
		select {
		case <-stream.Context().Done():
			return status.FromContextError(stream.Context().Err()).Err()
		case <-time.After(messagePause):
		}
	}
}

// watch runs one watch until its deadline, or until the client exits and cancels untilExit.
func (w *world) watch(untilExit context.Context, c *caller, conn *grpc.ClientConn) {
	deadline := time.Now().Add(watchDeadline)
	ctx, cancel := context.WithDeadline(untilExit, deadline)
	defer cancel()
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, c.to.watchMethod())
	if err == nil {
		// RecvMsg returns the cause of a failure to send.
		_ = stream.SendMsg(wrapperspb.String(""))
		_ = stream.CloseSend()
	}
	hasDelivered := false
	for err == nil {
		err = stream.RecvMsg(&wrapperspb.StringValue{})
		if err == nil {
			hasDelivered = true
			c.messages.Add(1)
		}
	}
	w.tally.calls.Add(1)
	// The server can reset the stream at the deadline before the client's own timer has fired.
	hasExpired := status.Code(err) == codes.DeadlineExceeded || time.Now().After(deadline)
	switch {
	case hasDelivered && hasExpired:
		c.renewals.Add(1)
		w.tally.renewals.Add(1)
	case untilExit.Err() == nil:
		w.countUnintendedFailure(c, err)
	}
}

// waitForRenewals shows that watches have reached their deadline on every path.
func (w *world) waitForRenewals() {
	for _, c := range w.callers() {
		want := int64(watchesPerCaller[c.to.kind])
		rig.Until(w.T, testbed.Timeout, "watches from "+c.name+" reach their deadline",
			func() bool { return c.renewals.Load() >= want })
	}
}
