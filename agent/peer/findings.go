package peer

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	findingsv1 "github.com/fingerpost/fingerpost/agent/internal/findings/fingerpost/findings/v1"
)

// HandleShare sets the handler for incoming findings. Call it before Serve. The handler receives the caller's node, and
// returns a gRPC status.
func (t *Transport) HandleShare(serve func(ctx context.Context, from string, req *findingsv1.ShareRequest) error) {
	t.share = func(ctx context.Context, from string, req *findingsv1.ShareRequest) error {
		if t.isStarting.Load() {
			return errStarting
		}
		return serve(ctx, from, req)
	}
}

// Share sends findings to a node's agent.
func (t *Transport) Share(ctx context.Context, node string, req *findingsv1.ShareRequest) error {
	m := t.members.Load().byNode[node]
	if m == nil {
		return status.Error(codes.NotFound, "the node has no known agent")
	}
	return t.pool.Share(ctx, node, m.Address, req)
}
