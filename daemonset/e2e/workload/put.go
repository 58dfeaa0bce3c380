package main

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// put writes a key to etcd at a constant rate, without retries, until ctx is canceled.
func (c *caller) put(ctx context.Context, target string) error {
	conn, err := dial(target)
	if err != nil {
		return err
	}
	defer conn.Close()
	c.atConstantRate(ctx, 0, func() {
		ctx, cancel := context.WithTimeout(context.Background(), c.timeout)
		defer cancel()
		start := time.Now()
		// On the wire, a StringValue is a PutRequest with only a key.
		err := conn.Invoke(ctx, "/etcdserverpb.KV/Put", wrapperspb.String("written-key"), &emptypb.Empty{})
		took := time.Since(start).Milliseconds()
		if err != nil {
			c.failed.Add(1)
			c.write(failure("unary", target, "", took, err))
			return
		}
		c.succeed(took)
	})
	return nil
}
