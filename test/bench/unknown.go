package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
	"github.com/fingerpost/fingerpost/xds/client"
	"github.com/fingerpost/fingerpost/xds/unknown"
)

// unknownCaller is a client that calls nonexistent services. It has already requested the maximum number of clusters,
// so every further call goes to unknown.sock, as a sidecar's would.
type unknownCaller struct {
	stream *client.Stream
	conn   *grpc.ClientConn
	calls  int
}

const unknownCallerID = "prod/unknown-caller"

func newUnknownCaller(ctx context.Context, ads string) (*unknownCaller, error) {
	meta, err := structpb.NewStruct(map[string]any{"fingerpost.dev/clusters": "on-demand"})
	if err != nil {
		return nil, err
	}
	conn, err := client.Dial(ads)
	if err != nil {
		return nil, err
	}
	c := &unknownCaller{}
	if c.stream, err = client.Open(ctx, conn, client.Options{Delta: true, Node: &corev3.Node{Id: unknownCallerID, Metadata: meta}}); err != nil {
		return nil, err
	}
	go func() {
		for range c.stream.Responses() { // until it ends
		}
		_ = conn.Close()
	}()
	names := []string{"*"}
	for i := range 64 {
		names = append(names, fmt.Sprintf("prod/company.inventor.v1.First%d", i))
	}
	if err := c.stream.Subscribe(xds.Cluster, names...); err != nil {
		return nil, errors.Join(err, c.close())
	}
	c.conn, err = grpc.NewClient("unix:"+filepath.Join(filepath.Dir(ads), bootstrap.UnknownSocket),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithAuthority("127.0.0.1:15001"))
	return c, err
}

func (c *unknownCaller) close() error {
	c.stream.Close()
	if c.conn == nil {
		return nil
	}
	return c.conn.Close()
}

// call calls services until ctx is canceled. It closes answered after the first response.
func (c *unknownCaller) call(ctx context.Context, answered chan<- struct{}) error {
	ctx = metadata.AppendToOutgoingContext(ctx, unknown.NodeHeader, unknownCallerID)
	for first := true; ctx.Err() == nil; first = false {
		c.calls++
		err := c.conn.Invoke(ctx, fmt.Sprintf("/company.inventor.v1.Name%d/Say", c.calls), wrapperspb.String("x"), &emptypb.Empty{})
		if code := status.Code(err); code != codes.Unimplemented && ctx.Err() == nil {
			return fmt.Errorf("unexpected result of a call to an unknown service: %w", err)
		}
		if first {
			close(answered)
		}
	}
	return nil
}

// measureFlooded measures calls through a sidecar to which the agent responds. It alternates between an otherwise idle
// agent and one that another client floods with calls to unknown services.
func (s *sidecarNode) measureFlooded(ctx context.Context, e *sidecar, rounds int) (alone, flooded []time.Duration, err error) {
	c, err := newUnknownCaller(ctx, rig.SocketsIn(s.dir).ADS)
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = errors.Join(err, c.close()) }()
	const callsInTurn = 25
	measure := func(all *[]time.Duration) error {
		for i := range callsInTurn {
			d, err := e.call(ctx, unknownService(i), codes.Unimplemented)
			if err != nil {
				return err
			}
			*all = append(*all, d)
		}
		return nil
	}
	for len(alone) < rounds {
		if err := measure(&alone); err != nil {
			return nil, nil, err
		}
		flood, stop := context.WithCancel(ctx)
		answered, ended := make(chan struct{}), make(chan error, 1)
		go func() { ended <- c.call(flood, answered) }()
		select {
		case <-answered:
			err = measure(&flooded)
		case err = <-ended:
			stop()
			return nil, nil, errors.Join(err, errors.New("the other client stopped"))
		}
		stop()
		if err = errors.Join(err, <-ended); err != nil {
			return nil, nil, err
		}
	}
	s.r.progress("sidecar: the other client called %d unknown services meanwhile", c.calls)
	return alone, flooded, nil
}
