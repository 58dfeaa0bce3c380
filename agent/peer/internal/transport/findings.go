package transport

import (
	"context"
	"net/netip"

	findingsv1 "github.com/fingerpost/fingerpost/agent/internal/balance/findings/fingerpost/findings/v1"
)

// Share sends findings to a node's agent.
func (p *Pool) Share(ctx context.Context, node string, address netip.AddrPort, req *findingsv1.ShareRequest) error {
	c, err := p.connect(node, address)
	if err != nil {
		return err
	}
	_, err = findingsv1.NewFindingServiceClient(c).Share(ctx, req)
	return err
}

func (s *peerService) Share(ctx context.Context, req *findingsv1.ShareRequest) (*findingsv1.ShareResponse, error) {
	from, err := s.callerNode(ctx)
	if err != nil {
		return nil, err
	}
	return &findingsv1.ShareResponse{}, s.server.Share(ctx, from, req)
}
