package testbed

import (
	"context"
	"time"

	"google.golang.org/grpc"
)

// RestartStuckCalls works around a race in grpc-go 1.85 (http2Client.NewStream). A call that picks a connection just
// before the load balancer drops it waits until that connection closes, which an open stream prevents. The option
// starts a unary call again if it has sent nothing for three seconds. It does not hide errors.
func RestartStuckCalls() grpc.DialOption {
	return grpc.WithUnaryInterceptor(func(
		ctx context.Context, method string, in, out any, conn *grpc.ClientConn, _ grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		for {
			attempt, cancel := context.WithCancel(ctx)
			stuck := time.AfterFunc(3*time.Second, cancel)
			stream, err := conn.NewStream(attempt, &grpc.StreamDesc{}, method, opts...)
			if !stuck.Stop() {
				continue // an attempt fails immediately once ctx is done
			}
			if err == nil {
				err = stream.SendMsg(in)
			}
			if err == nil {
				err = stream.RecvMsg(out)
			}
			cancel()
			return err
		}
	})
}
