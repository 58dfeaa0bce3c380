package peering

import (
	"context"
	"errors"
	"fmt"

	"github.com/fingerpost/fingerpost/agent/internal/podrelay"
	"github.com/fingerpost/fingerpost/agent/kube"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/nodecache"
)

// RelayPods lets the source get pods from other agents and send pods to them, if the cluster has
// minAgents or more. It must be called before Run. The error says why this agent cannot.
func (p *Peering) RelayPods(source *kube.Cluster, minAgents int) error {
	switch {
	case p.offReason != nil:
		return p.offReason
	case p.o.Pod == "":
		return errNoPod
	}
	server := source.EnableLeanWatch(nodecache.Name{Namespace: p.o.Namespace, Name: p.o.Pod}, minAgents, p.dialRelay)
	p.transport.HandleWatchPods(func(from string, stream peerv1.PodService_WatchPodsServer) error {
		return server.Serve(stream.Context(), from, stream)
	})
	return nil
}

// dialRelay waits until the API server shows the key of this agent, since a relay refuses other keys.
func (p *Peering) dialRelay(ctx context.Context, node string) (podrelay.ClientStream, error) {
	p.mu.Lock()
	err := p.announceErr
	p.mu.Unlock()
	if err != nil && !errors.Is(err, errStarting) && p.certificates == nil {
		return nil, fmt.Errorf("it cannot know the key of this agent: %w", err)
	}
	select {
	case <-p.keyKnown:
		return p.transport.WatchPods(ctx, node)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// noteOwnKey closes keyKnown once the transport accepts the key of this agent. One goroutine calls it.
func (p *Peering) noteOwnKey() {
	select {
	case <-p.keyKnown:
	default:
		if _, ok := p.transport.NodeOf(p.identity.Fingerprint(), p.identity.Certificate().Certificate[0]); ok {
			close(p.keyKnown)
		}
	}
}
