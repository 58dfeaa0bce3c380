package grpcworker

import (
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// The headers with which a limited call tells a server with [Obeying] what to do. Without one, a unary call succeeds, and a
// watch gets one message and stays open.
const (
	Fail      = "do=fail"
	Hang      = "do=hang"
	HangFirst = "do=hang-first" // only a hedge gets a response
	HangHedge = "do=hang-hedge" // only the first attempt gets a response, after SlowTime
	Slow      = "do=slow"       // respond after SlowTime
)

// SlowTime is the delay of a slow response.
const SlowTime = 2 * time.Second

// Obeying returns the options of a sample server that follows headers such as [Hang].
func Obeying() []grpc.ServerOption {
	unary := func(ctx context.Context, in any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
		if err := obey(ctx); err != nil {
			return nil, err
		}
		return handle(ctx, in)
	}
	stream := func(server any, s grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
		if !strings.HasSuffix(info.FullMethod, "/Watch") {
			return handle(server, s)
		}
		if err := obey(s.Context()); err != nil {
			return err
		}
		if err := s.SendMsg(wrapperspb.String("snapshot")); err != nil {
			return err
		}
		return hang(s.Context())
	}
	return []grpc.ServerOption{grpc.ChainUnaryInterceptor(unary), grpc.ChainStreamInterceptor(stream)}
}

func obey(ctx context.Context) error {
	has := func(header string) bool {
		name, value, _ := strings.Cut(header, "=")
		return slices.Contains(metadata.ValueFromIncomingContext(ctx, name), value)
	}
	isHedge := len(metadata.ValueFromIncomingContext(ctx, callstats.PreviousAttemptsHeader)) > 0
	switch {
	case has(Fail):
		return status.Error(codes.Internal, "as requested")
	case has(Hang), has(HangFirst) && !isHedge, has(HangHedge) && isHedge:
		return hang(ctx)
	case has(Slow), has(HangHedge):
		select {
		case <-ctx.Done():
			return status.FromContextError(ctx.Err()).Err()
		case <-time.After(SlowTime):
		}
	}
	return nil
}

func hang(ctx context.Context) error {
	<-ctx.Done()
	return status.FromContextError(ctx.Err()).Err()
}
