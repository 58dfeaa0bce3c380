package peering

import (
	"context"
	"errors"
	"fmt"

	"github.com/fingerpost/fingerpost/agent/internal/balance"
	"github.com/fingerpost/fingerpost/agent/internal/findings"
	"github.com/fingerpost/fingerpost/agent/internal/podrelay"
	"github.com/fingerpost/fingerpost/agent/kube"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// RelayPods enables the relayed pod watch for clusters with at least minAgents agents. It must be called before Run. It
// returns an error if this agent cannot take part.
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

// dialRelay opens a stream to a relay. It first waits until this agent's key is visible in the API server, because
// relays reject unknown keys.
func (p *Peering) dialRelay(ctx context.Context, node string) (podrelay.ClientStream, error) {
	p.mu.Lock()
	err := p.announceErr
	p.mu.Unlock()
	if err != nil && !errors.Is(err, errStarting) && p.certificates == nil {
		return nil, fmt.Errorf("this agent's key is not published: %w", err)
	}
	select {
	case <-p.keyKnown:
		return p.transport.WatchPods(ctx, node)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// noteOwnKey closes keyKnown once the transport accepts this agent's key. It is not safe for concurrent use.
func (p *Peering) noteOwnKey() {
	select {
	case <-p.keyKnown:
	default:
		if _, ok := p.transport.NodeOf(p.identity.Fingerprint(), p.identity.Certificate().Certificate[0]); ok {
			close(p.keyKnown)
		}
	}
}

// EnableFindings makes the agent exchange findings about slow and failing pods, unless peering is disabled. apply is
// [findings.Options.Apply]. Call it before Run.
func (p *Peering) EnableFindings(apply func(resources.PoolID, []balance.Finding)) {
	if p.offReason != nil {
		return
	}
	p.findings = findings.New(findings.Options{
		Node:    p.o.Node,
		NodesOf: p.o.Store.NodesOf,
		Sign:    p.identity.Sign,
		Trust:   p.transport.NodeOf,
		Send:    p.transport.Share,
		Apply:   apply,
		Metrics: p.o.Metrics,
	})
	p.transport.HandleShare(p.findings.Serve)
}

// ShareFindings calls [findings.Gossip.Share] if findings are enabled.
func (p *Peering) ShareFindings(pool resources.PoolID, own []balance.Finding) {
	if p.findings != nil {
		p.findings.Share(pool, own)
	}
}
